package engine

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// recentSpan is the time over which present rates are measured. It is longer than the pauses of a writer that
// works in bursts.
const recentSpan = 5 * time.Second

// Unattributed is usage of a filesystem that belongs to no known pod or image.
type Unattributed struct {
	// Signal of the filesystem's bytes, or of its inodes: then Bytes is their number.
	Signal Signal
	Bytes  int64
	// Who lists the likely owners, most bytes first.
	Who []Suspect `json:",omitempty"`
}

// Suspect is a user of a filesystem outside all pods, such as a daemon.
type Suspect struct {
	Name  string
	Bytes int64
}

// Hold says how much of a filesystem's growth is unattributed.
type Hold struct {
	// Holds says that the unattributed share of the growth is above Config.HoldShare.
	Holds bool
	// Since is when growth begins to count: about an hour before the pressure.
	Since time.Time
	// GrewBytes is by how much available space fell, NobodysBytes how much of that is unattributed.
	GrewBytes, NobodysBytes int64
	// Late is set only in records of earlier engines: the latest writes were not attributed yet.
	Late bool `json:",omitempty"`
	// Who lists the users of the filesystem outside all pods.
	Who []Suspect `json:",omitempty"`
}

// OnlyLate says that late attribution is the only reason to hold fire: in a moment it will have
// caught up.
func (h *Hold) OnlyLate() bool { return h != nil && h.Late && !h.Holds }

// unattributedOn is the unattributed usage on the filesystem of a signal. Which of several entries counts does
// not depend on the caller's order.
func unattributedOn(signal Signal, layout Layout, in Input) (u Unattributed, known bool) {
	for _, other := range in.Unattributed {
		if other.Signal.pool(layout) == signal.pool(layout) && (!known || cmp.Or(cmp.Compare(other.Signal.rank(), u.Signal.rank()), cmp.Compare(u.Bytes, other.Bytes)) < 0) {
			u, known = other, true
		}
	}
	return u, known
}

// growth is who has filled the bytes or the inodes of a filesystem. Amounts are in the signal's unit, rates in
// that per second.
type growth struct {
	// disk are the filesystem's samples, the present last.
	disk []GrowthSample
	// pods are those that use enough to count, in the order of the ranking.
	pods []podGrowth
	who  []Suspect
}

type podGrowth struct {
	*Ranked
	// usage has a sample for each of the filesystem's.
	usage []GrowthSample
	// rate is how fast it keeps writing: 0 after a single burst, and once it has stopped.
	rate float64
	// logs is how much of its present usage is logs.
	logs int64
}

// growthOn returns the growth on the filesystem of a signal; ok is false without a history.
func (s State) growthOn(signal Signal, layout Layout, o Observation, in Input, ranking []Ranked, stats podStats) (g growth, ok bool) {
	signal = signal.first(layout)
	u, known := unattributedOn(signal, layout, in)
	disk := s.samplesUntil(signal, GrowthSample{At: in.Now, AvailableBytes: o.Available, NobodysBytes: u.Bytes})
	if !known || len(disk) == 1 {
		return g, false
	}
	g.disk, g.who = disk, u.Who
	sampled, prefix := map[string][]GrowthSample{}, growthPrefix(signal, layout)
	for key, list := range s.Growth {
		if uid, ofPod := strings.CutPrefix(string(key), prefix); ofPod && len(list) > 0 {
			sampled[uid] = list
		}
	}
	unsampled, least := mostUnsampled(sampled), DefaultMargin().of(signal, o.Capacity)/trackedShare
	for i := range ranking {
		p := podGrowth{Ranked: &ranking[i]}
		now := usageOf(p.pod, stats[p.UID], signal, layout)
		if now.total() <= least {
			continue
		}
		inLogs := diskUsage(p.pod, stats[p.UID], counted(signal, layout)&logs, signal.Resource())
		p.logs = inLogs.Value()
		for _, at := range g.disk[:len(g.disk)-1] {
			p.usage = append(p.usage, usageAt(sampled[p.UID], at.At, unsampled))
		}
		if p.usage = append(p.usage, now); !g.onlyWavers(p) {
			p.rate = max(g.rateOf(p, 0), g.rateOf(p, lateness(stats[p.UID], signal.Resource(), in.Now)))
			g.pods = append(g.pods, p)
		}
	}
	return g, true
}

// samplesUntil are the samples of a filesystem, with the present one last.
func (s State) samplesUntil(signal Signal, now GrowthSample) []GrowthSample {
	return append(slices.DeleteFunc(slices.Clone(s.Growth[signal]), func(s GrowthSample) bool { return !s.At.Before(now.At) }), now)
}

// since is the index of the newest sample that is at least so old, or else of the oldest.
func (g growth) since(age time.Duration) (i int) {
	now := g.disk[len(g.disk)-1].At
	for j, s := range g.disk {
		if now.Sub(s.At) >= age {
			i = j
		}
	}
	return i
}

// seconds is the time from a sample until now.
func (g growth) seconds(from int) float64 {
	return g.disk[len(g.disk)-1].At.Sub(g.disk[from].At).Seconds()
}

// lost is by how much less is available than at a sample.
func (g growth) lost(from int) int64 {
	return g.disk[from].AvailableBytes - g.disk[len(g.disk)-1].AvailableBytes
}

// steadyRate is how fast the filesystem has lost space: the lower of its rates in the last seconds, and in the
// slowLead before them.
func (g growth) steadyRate() float64 {
	recent, earlier := g.since(recentSpan), g.since(recentSpan+slowLead)
	if recent == earlier {
		return 0
	}
	return min(float64(g.lost(recent))/g.seconds(recent), float64(g.lost(earlier)-g.lost(recent))/(g.seconds(earlier)-g.seconds(recent)))
}

// written is what the filesystem has lost since a sample, without counting what came free meanwhile.
func (g growth) written(from int) (sum int64) {
	for i := from + 1; i < len(g.disk); i++ {
		sum += more(g.disk[i-1].AvailableBytes, g.disk[i].AvailableBytes)
	}
	return sum
}

// outside is by how much the unattributed usage has grown since a sample.
func (g growth) outside(from int) int64 {
	return g.disk[len(g.disk)-1].NobodysBytes - g.disk[from].NobodysBytes
}

func (p podGrowth) now() GrowthSample { return p.usage[len(p.usage)-1] }

// grown is by how much the pod has grown since a sample.
func (p podGrowth) grown(from int) int64 { return p.now().total() - p.usage[from].total() }

// leavesData says that most of the pod's growth stays after its eviction.
func (p podGrowth) leavesData(from int) bool {
	return 2*(p.now().lasting()-p.usage[from].lasting()) > max(0, p.grown(from))
}

// onlyWavers says that a pod's figure is inexact, and has not risen by more than that explains. It is inexact if
// it has fallen although its filesystem gained no space.
func (g growth) onlyWavers(p podGrowth) bool {
	const fallShare = 100
	now, least, inexact := p.now().total(), p.usage[0].total(), false
	for i := 1; i < len(p.usage); i++ {
		fall, gain := more(p.usage[i-1].total(), p.usage[i].total()), more(g.disk[i].AvailableBytes, g.disk[i-1].AvailableBytes)
		least, inexact = min(least, p.usage[i].total()), inexact || fall-gain > now/fallShare
	}
	return inexact && now-least < now/causeShare
}

// rateOf is a pod's rate in the last seconds. One that writes only now and then has that of its whole history,
// right after it has written. No pod is much faster than its filesystem has lost space: a figure also rises when
// it was wrong, or when old files get an owner. The last seconds of a figure that is late are those before it.
func (g growth) rateOf(p podGrowth, late time.Duration) float64 {
	recent, measured := g.since(recentSpan), g.since(recentSpan+late)
	steady := func(from int) float64 { return 2 * g.secondHighestRate(p, from) }
	mean := func(from int) float64 { return float64(p.grown(from)) / g.seconds(from) }
	before := max(0, recent-1)
	lost := max(float64(g.written(recent))/g.seconds(recent), float64(g.written(before))/g.seconds(before))
	return max(0, min(mean(measured), 2*lost, max(steady(max(0, measured-1)), min(mean(0), steady(0)))))
}

// lateness is how long ago the largest part of a pod was measured, or 0 if that is more than latest. On a busy node
// that takes many seconds, in which a writer has not stopped.
func lateness(st *PodStats, resource Resource, now time.Time) (late time.Duration) {
	const latest = 15 * time.Second
	var most int64
	see := func(part *FSStats) {
		amount := part.usedBytes()
		if resource == Inodes {
			amount = part.inodesUsed()
		}
		if amount > most {
			most, late = amount, now.Sub(part.Time)
		}
	}
	for i := range st.Containers {
		see(st.Containers[i].RootFS)
	}
	for i := range st.Volumes {
		see(&st.Volumes[i].FSStats)
	}
	if late < 0 || late > latest {
		return 0
	}
	return late
}

// secondHighestRate is a pod's second highest rate between two samples in a row: a single burst has none. Usage is
// measured about once a second, so no interval counts as shorter.
func (g growth) secondHighestRate(p podGrowth, from int) float64 {
	var first, second float64
	for i := from + 1; i < len(g.disk); i++ {
		rate := (float64(p.usage[i].total()) - float64(p.usage[i-1].total())) / max(1, g.disk[i].At.Sub(g.disk[i-1].At).Seconds())
		first, second = max(first, rate), max(second, min(first, rate))
	}
	return second
}

// Grown is by how much a pod of d's ranking has grown on the filesystem of its threshold, [LastingData] included,
// and since when; 0 if that is not known. s is the state that Sync returned with d and in.
func (c Config) Grown(s State, in Input, d Decision, uid string) (amount int64, since time.Time) {
	if g, p, ok := c.growthOf(s, in, d, uid); ok {
		return max(0, p.grown(0)), g.disk[0].At
	}
	return 0, since
}

// Floods says that a pod of d's ranking writes so fast that it is a cause, whatever happened before the history
// began. s is the state that Sync returned with d and in.
func (c Config) Floods(s State, in Input, d Decision, uid string) bool {
	g, p, ok := c.growthOf(s, in, d, uid)
	signal := d.Threshold.Signal
	return ok && g.seconds(0) >= kubeletDelay.Seconds() && p.fast(DefaultMargin().of(signal, in.Summary.Observe()[signal].Capacity))
}

// growthOf is the growth on the filesystem of d's threshold, and that of one pod there.
func (c Config) growthOf(s State, in Input, d Decision, uid string) (g growth, p podGrowth, ok bool) {
	if s.Layout == nil || in.Summary == nil {
		return g, p, false
	}
	signal, layout, stats := d.Threshold.Signal, c.Options.layout(*s.Layout), c.Options.credible(in.Summary)
	g, _ = s.growthOn(signal, layout, in.Summary.Observe()[signal], in, c.Options.rank(signal, layout, in.Pods, stats), stats)
	if i := slices.IndexFunc(g.pods, func(p podGrowth) bool { return p.UID == uid }); i >= 0 {
		return g, g.pods[i], true
	}
	return g, p, false
}

// hold sums up the unattributed growth; share is Config.HoldShare.
func (g growth) hold(share float64) *Hold {
	h := &Hold{Since: g.disk[0].At, GrewBytes: g.lost(0), NobodysBytes: g.outside(0), Who: g.who}
	// If usage as a whole did not grow, pods freed more than others used.
	h.Holds = h.NobodysBytes > 0 && float64(h.NobodysBytes) > cmp.Or(share, 0.5)*max(0, float64(h.GrewBytes))
	return h
}
