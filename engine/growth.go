package engine

import (
	"cmp"
	"slices"
	"time"
)

const (
	// attributionTime is how long new writes may take to be measured and charged to their owner.
	attributionTime = 5 * time.Second
	// writingSpan is the time within which an owner that still writes has grown.
	writingSpan = 10 * time.Second
	// leastShare says that growth of less than a quarter of the margin is no cause: every pod writes a little.
	leastShare = 4
)

// GrowerKind says what kind of owner has grown.
type GrowerKind string

// The kinds.
const (
	PodGrower GrowerKind = "pod"
	// EarlierGrower is the [LastingData] that pods have left behind, or wrote before a restart of cleave.
	EarlierGrower GrowerKind = "earlier"
	// HostGrower is all other unattributed usage, including writes that are not measured yet.
	HostGrower GrowerKind = "host"
	// RuntimeGrower is images, pulls, and the containers of ended pods.
	RuntimeGrower GrowerKind = "runtime"
)

// Grower is an owner whose usage of a filesystem has grown, or that holds its room. Amounts are in the signal's unit.
type Grower struct {
	Kind GrowerKind
	// UID is a pod's.
	UID string `json:",omitempty"`
	// Grown is its net growth from Since until now.
	Grown int64
	Since time.Time
	// Rate is how much it still writes in a second: 0 after a single burst, and once it has stopped.
	Rate int64 `json:",omitempty"`
	// AboveRequest is set for a pod that is a cause by what it holds above its request, and not by its growth.
	AboveRequest int64 `json:",omitempty"`
	// Lasting says that most of a pod's growth is [LastingData].
	Lasting bool `json:",omitempty"`
	// Protection says why a pod would not be evicted; it is empty if it may be.
	Protection Bound `json:",omitempty"`
}

func (g Grower) is(o Grower) bool { return g.Kind == o.Kind && g.UID == o.UID }

// growthOf is the net growth of an owner from the beginning of h to its end.
func (h History) growthOf(kind GrowerKind, uid string) Grower {
	then, now := h[0], h.now()
	g := Grower{Kind: kind, UID: uid, Since: then.At}
	unattributed := now.Unattributed - then.Unattributed
	// What pods have left behind may be deleted since, which shows only in all unattributed usage.
	leftBehind := min(now.LeftBehind-then.LeftBehind, max(unattributed, 0))
	switch kind {
	case EarlierGrower:
		g.Grown = leftBehind
	case HostGrower:
		g.Grown = unattributed - leftBehind
	case RuntimeGrower:
		g.Grown = h.lost() - unattributed - (now.AllPods.total() - then.AllPods.total())
	case PodGrower:
		var lasting int64
		for _, u := range h { // from the lowest: the count begins anew after a restart, and the host deletes too
			// Old files that pass from the host or from an earlier pod to this one are no growth.
			added := now.Unattributed - u.Unattributed + now.AllPods.Lasting - u.AllPods.Lasting
			lasting = max(lasting, min(now.Pods[uid].Lasting-u.Pods[uid].Lasting, added))
		}
		g.Grown = now.Pods[uid].Evictable - then.Pods[uid].Evictable + lasting
		g.Lasting = 2*lasting > g.Grown
	}
	return g
}

// leaders are the owners that have grown by more than least, and at least half as much as any other; the largest first.
// They are among the pods, the host, the runtime and some others. The pods of one controller also count together.
func (h History) leaders(pods []Pod, least int64, others ...Grower) []Grower {
	all := append([]Grower{h.growthOf(HostGrower, ""), h.growthOf(RuntimeGrower, "")}, others...)
	for i := range pods {
		if h.now().Pods[pods[i].UID].total() > least {
			all = append(all, h.growthOf(PodGrower, pods[i].UID))
		}
	}
	out := leaders(all, least)
	if len(out) > 0 {
		least = max(least, out[0].Grown/2)
	}
	for _, g := range h.replicas(pods, least) {
		if !slices.ContainsFunc(out, g.is) {
			out = append(out, g)
		}
	}
	slices.SortFunc(out, byGrowth)
	return out
}

// replicas are the leaders among the pods of each controller, if together they have grown by more than least. Data that
// stays counts only for single pods, since it has them evicted before the line.
func (h History) replicas(pods []Pod, least int64) (out []Grower) {
	byOwner := map[string][]Grower{}
	for i := range pods {
		if pod := &pods[i]; pod.Owner != "" && h.now().Pods[pod.UID].Evictable > h[0].Pods[pod.UID].Evictable {
			if g := h.growthOf(PodGrower, pod.UID); !g.Lasting {
				byOwner[pod.Owner] = append(byOwner[pod.Owner], g)
			}
		}
	}
	for _, all := range byOwner {
		grown, sum := leaders(all, 0), int64(0)
		for _, g := range grown {
			sum += g.Grown
		}
		if sum > least {
			out = append(out, grown...)
		}
	}
	return out
}

func leaders(all []Grower, least int64) []Grower {
	all = slices.SortedFunc(slices.Values(all), byGrowth)
	for i, g := range all {
		if g.Grown <= least || g.Grown < all[0].Grown/2 {
			return all[:i]
		}
	}
	return all
}

// Leaders are those of some owners whose growth in one period makes them causes, the largest first. The signal says whether
// growth and capacity are bytes or inodes.
func Leaders(all []Grower, s Signal, capacity int64) []Grower {
	return leaders(all, DefaultMargin().of(s, capacity)/leastShare)
}

func byGrowth(a, b Grower) int {
	return cmp.Or(cmp.Compare(b.Grown, a.Grown), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.UID, b.UID))
}

// lastRoom is the end of h in which the filesystem has lost its last half margin.
func (h History) lastRoom(margin int64) History {
	return h.from(func(u UsageSample) bool { return u.Available-h.now().Available >= margin/2 })
}

// causes are the owners that have taken the room, the largest first: the leaders of the last hour, and those of
// the lastRoom. Pods that have ended don't count for the latter, or they would hide the next writer. rate is the
// filesystem's.
func (h History) causes(pods []Pod, margin, rate int64) (out []Grower) {
	least, last := margin/leastShare, h.lastRoom(margin)
	found := more(last[0].Unattributed, last.now().Unattributed) // so much may only have been measured late
	for _, g := range slices.Concat(h.leaders(pods, least, h.growthOf(EarlierGrower, "")), last.leaders(pods, least+found)) {
		if !slices.ContainsFunc(out, g.is) {
			if g.Kind != EarlierGrower {
				g.Rate = h.rateOf(g, rate)
			}
			out = append(out, g)
		}
	}
	slices.SortFunc(out, byGrowth)
	return out
}

// rateOf is an owner's share of the filesystem's rate, which is known sooner than its own. One that writes in
// bursts, and so gives the filesystem no rate, has its mean of the last minute or hour. The latest burst counts
// for neither: it may be the only one.
func (h History) rateOf(g Grower, diskRate int64) int64 {
	grown := func(span History) int64 { return span.growthOf(g.Kind, g.UID).Grown }
	recent, minute, burst := h.last(writingSpan), h.last(time.Minute), int64(0)
	for i := range len(recent) - 1 {
		burst = max(burst, grown(recent[i:i+2]))
	}
	share := float64(min(grown(recent), grown(minute)-burst)) / float64(max(recent.lost(), grown(recent), 1))
	mean := max(minute.perSecond(grown(minute)-burst), h.perSecond(grown(h)-burst))
	return truncate(max(0, share*float64(diskRate), min(mean, recent.perSecond(grown(recent)))))
}

// Grown is by how much a pod has grown on the filesystem of d's threshold, [LastingData] included, and since when;
// 0 if that is not known. s is the state that Sync returned with d.
func (c Config) Grown(s State, _ Input, d Decision, uid string) (amount int64, since time.Time) {
	if s.Layout == nil {
		return 0, since
	}
	layout := c.Options.layout(*s.Layout)
	h := s.migrated(layout).History[d.Threshold.Signal.first(layout)]
	if len(h) == 0 {
		return 0, since
	}
	return max(0, h.growthOf(PodGrower, uid).Grown), h[0].At
}
