package engine

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

const (
	// historySpan is how far back growth counts.
	historySpan = time.Hour
	// Samples are sampleApart for their first attributionTime, and are then thinned out, to at most longestGap.
	sampleApart, longestGap = time.Second, 10 * time.Minute
	// laggingGap takes the place of longestGap within [Config.KubeletLag], which a gap would otherwise stretch to nearly twice its length.
	laggingGap = 10 * time.Second
	// A sample lists the pods that use more than a trackedShare of the margin.
	trackedShare = 64
	// laggingShare takes its place under [Config.KubeletLag]: a few MiB change the order of idle pods.
	laggingShare = 2048
)

// History is the last hour's usage of the bytes or the inodes of one filesystem, oldest first.
type History []UsageSample

// UsageSample says who used a filesystem at one moment, in bytes or in inodes.
type UsageSample struct {
	At                      time.Time
	Available, Unattributed int64
	// LeftBehind is how much [LastingData] of pods has become Unattributed. It does not fall when that data is deleted.
	LeftBehind int64 `json:",omitempty"`
	// AllPods is the usage of all active pods, and the lasting data of all others.
	AllPods PodShare `json:",omitzero"`
	// Pods are all but those that use next to nothing, by UID.
	Pods map[string]PodShare `json:",omitempty"`
}

// PodShare is a pod's usage of a filesystem: what its eviction frees, and its [LastingData].
type PodShare struct {
	Evictable, Lasting int64 `json:",omitempty"`
	// Inactive says that the pod had ended, or that its specification was not known.
	Inactive bool `json:",omitempty"`
}

func (p PodShare) total() int64 { return p.Evictable + p.Lasting }

func (p *PodShare) add(o PodShare) {
	p.Evictable += o.Evictable
	p.Lasting += o.Lasting
}

// releasedIn is how much lasting data has an owner in u, and is unattributed in another sample.
func (u UsageSample) releasedIn(other UsageSample) (sum int64) {
	for uid, share := range u.Pods {
		if other.Pods[uid].Lasting == 0 {
			sum += share.Lasting
		}
	}
	return min(sum, more(other.Unattributed, u.Unattributed))
}

// WithoutRecent is s without the history of usage, which changes with almost each pass.
func (s State) WithoutRecent() State {
	s.History, s.Growth = nil, nil
	return s
}

// remember keeps what the options need later.
func (c Config) remember(s State, seen Observations, in Input, stats podStats) State {
	layout := c.Options.layout(*s.Layout)
	s = s.migrated(layout)
	if c.Options.AwaitFreed {
		s = c.awaitEnded(s, in)
		s = s.awaitingHeld(layout, in, stats)
		s.Freed = c.pendingFrees(s, layout, seen, in.Now)
	}
	if c.Options.Forecast {
		s.Trend = s.Trend.Add(seen, in.Now)
	}
	if c.Options.BreakStorms {
		s.Gone = recent(s.Gone, in.Now)
	}
	if !c.Options.HoldFire {
		return s
	}
	next := make(map[Signal]History, len(s.History))
	for _, signal := range pools(layout) {
		h := s.History[signal]
		if len(h) > 0 && in.Now.Before(h.now().At) {
			h = nil // the clock was set back
		}
		// While the unattributed usage is unknown, not all is measured yet.
		if u, known := unattributedOn(signal, layout, in); known && seen[signal].Capacity > 0 {
			short := slices.ContainsFunc(s.Met, func(m MetThreshold) bool { return m.Threshold.Signal.pool(layout) == signal.pool(layout) })
			h = h.with(h.sample(signal, layout, seen[signal], u, in, stats, c.KubeletLag > 0), short, c.KubeletLag)
		}
		if len(h) > 0 {
			next[signal] = h
		}
	}
	s.History = next
	return s
}

// sample is the present usage on the filesystem of a signal. A pod that lacks its figures or its specification
// for a while stays listed: its usage would otherwise pass for growth afterwards.
func (h History) sample(signal Signal, layout Layout, o Observation, u Unattributed, in Input, stats podStats, lagging bool) UsageSample {
	out := UsageSample{At: in.Now.Round(0), Available: o.Available, Unattributed: u.Bytes, Pods: map[string]PodShare{}}
	least, inactive := DefaultMargin().of(signal, o.Capacity)/trackedShare, maps.Clone(stats)
	if lagging {
		least = DefaultMargin().of(signal, o.Capacity) / laggingShare
	}
	list := func(uid string, share PodShare) {
		if share.total() > least {
			out.Pods[uid] = share
		}
	}
	for i := range in.Pods {
		var share PodShare
		pod := &in.Pods[i]
		if st := stats[pod.UID]; st != nil {
			share = shareOf(pod, st, signal, layout)
		} else if len(h) > 0 {
			share = h.now().Pods[pod.UID]
		}
		out.AllPods.add(share)
		list(pod.UID, share)
		delete(inactive, pod.UID)
	}
	for uid, st := range inactive {
		share := shareOf(nil, st, signal, layout)
		out.AllPods.Lasting += share.Lasting
		list(uid, share)
	}
	if len(h) > 0 {
		out.LeftBehind = max(0, h.now().LeftBehind+h.now().releasedIn(out)-out.releasedIn(h.now()))
	}
	return out
}

// shareOf is a pod's usage on the filesystem of a signal. Without its specification all its volumes count.
func shareOf(pod *Pod, st *PodStats, signal Signal, layout Layout) PodShare {
	parts := counted(signal, layout)
	used := diskUsage(cmp.Or(pod, &Pod{}), st, parts, signal.Resource())
	share := PodShare{Evictable: used.Value(), Inactive: pod == nil}
	for i := range st.Volumes {
		v := &st.Volumes[i]
		amount := v.usedBytes()
		if signal.Resource() == Inodes {
			amount = v.inodesUsed()
		}
		switch disk, lasts := LastingOn(v.Name); {
		case lasts && disk == signal.disk(layout):
			share.Lasting = amount
		case v.Name == EndedLayers && parts&rootFS != 0, pod == nil && !lasts && parts&volumes != 0:
			share.Evictable += amount
		}
	}
	return share
}

// with appends the present sample, and thins out the others as long as no gap is longer than its age. Of those
// beyond historySpan one stays: the oldest while the filesystem is short, so that the cause is not forgotten.
func (h History) with(now UsageSample, short bool, lag time.Duration) History {
	h = append(slices.Clip(h), now)
	for i := len(h) - 2; i > 0; i-- {
		gap, age := h[i+1].At.Sub(h[i-1].At), now.At.Sub(h[i+1].At)
		longest := longestGap
		if age < lag {
			longest = laggingGap
		}
		// A peak of free space may be all that tells two short spikes from one shortage.
		isPeak := h[i].Available > max(h[i-1].Available, h[i+1].Available)
		tooClose := h[i].At.Sub(h[i-1].At) < sampleApart && !isPeak
		thinsOut := gap <= min(age-attributionTime, longest)
		tooOld := short && now.At.Sub(h[i].At) > historySpan
		if tooClose || thinsOut || tooOld {
			h = slices.Delete(h, i, i+1)
		}
	}
	for len(h) > 1 && !short && now.At.Sub(h[1].At) > historySpan {
		h = h[1:]
	}
	return h
}

// historyAt is the history of a signal's filesystem; nil unless it has a past, and reaches up to a time.
func (s State) historyAt(signal Signal, layout Layout, now time.Time) History {
	if h := s.History[signal.first(layout)]; len(h) > 1 && h.now().At.Equal(now) {
		return h
	}
	return nil
}

func (h History) now() UsageSample { return h[len(h)-1] }

// from is the end of h that begins with the newest sample for which begins holds, or else all of h.
func (h History) from(begins func(UsageSample) bool) History {
	for i := len(h) - 2; i > 0; i-- {
		if begins(h[i]) {
			return h[i:]
		}
	}
	return h
}

// last is the shortest end of h that spans a time.
func (h History) last(span time.Duration) History {
	return h.from(func(u UsageSample) bool { return h.now().At.Sub(u.At) >= span })
}

// lost is by how much less is available at the end of h than at its beginning.
func (h History) lost() int64 { return h[0].Available - h.now().Available }

// perSecond spreads an amount over the time of h.
func (h History) perSecond(amount int64) float64 {
	return float64(amount) / max(h.now().At.Sub(h[0].At), sampleApart).Seconds()
}
