package episode

import (
	"slices"
	"time"
)

const (
	// Pause is the longest time between two steps of the kubelet in one shortage: it waits up to 30 s for an evicted pod, and
	// otherwise looks every 10 s.
	Pause = time.Minute
	// ConditionLasts is for how long after a shortage a kubelet with default settings keeps its condition and rejects pods.
	ConditionLasts = 5*time.Minute + Pause
)

// Episode is a shortage on one node with the pods that it has cost, or one eviction that had no shortage.
type Episode struct {
	Node string
	Shortage
	// Logged says that the journal has it, so that no eviction is missing.
	Logged bool
	// DeletedImages counts those that the kubelet has deleted meanwhile.
	DeletedImages int
	// Evicted and Rejected are in order.
	Evicted, Rejected []Eviction
}

func (l Log) imagesDeletedDuring(s Shortage) (count int) {
	for _, image := range l.Images {
		if !image.At.Before(s.From) && !image.At.After(s.Until) {
			count++
		}
	}
	return count
}

// Episodes lists the episodes in the order of their beginnings.
func (f Facts) Episodes() (out []Episode) {
	for _, n := range f.Nodes {
		for _, s := range n.Log.Shortages {
			out = append(out, Episode{Node: n.Name, Shortage: s, Logged: true, DeletedImages: n.Log.imagesDeletedDuring(s)})
		}
	}
	for _, e := range f.Merged() {
		i := -1
		for j := range out {
			if out[j].includes(e) && (i < 0 || out[j].From.After(out[i].From)) {
				i = j
			}
		}
		if i < 0 {
			i, out = len(out), append(out, Episode{Node: e.Node, Shortage: Shortage{Rule: e.Rule, From: e.At, Until: e.At}})
		}
		out[i].add(e)
	}
	slices.SortStableFunc(out, func(a, b Episode) int { return a.From.Compare(b.From) })
	return out
}

func (p *Episode) includes(e Eviction) bool {
	shared, after := e.Rule.OfDisk() || e.Rule == Memory || e.Rule == PIDs, Pause
	if e.Rejected {
		after = ConditionLasts
	}
	same := p.Rule == e.Rule || p.Rule.OfDisk() && e.Rule.OfDisk() && (p.Rule == NodeDisk || e.Rule == NodeDisk)
	return shared && same && p.Node == e.Node && !e.At.Before(p.From.Add(-time.Second)) && e.At.Sub(p.Until) <= after
}

func (p *Episode) add(e Eviction) {
	if e.Rejected {
		p.Rejected = append(p.Rejected, e)
	} else {
		p.Rule, p.Evicted = e.Rule, append(p.Evicted, e)
	}
	if e.At.After(p.Until) && (!e.Rejected || p.Rule == NodeDisk) {
		p.Until = e.At
	}
}

// All are the evictions, and then the rejections.
func (p Episode) All() []Eviction { return slices.Concat(p.Evicted, p.Rejected) }

// After lists the evictions that followed one.
func (p Episode) After(e Eviction) []Eviction {
	return p.Evicted[slices.IndexFunc(p.Evicted, e.Is)+1:]
}

// Is says whether two merged evictions are the same.
func (e Eviction) Is(o Eviction) bool { return e.Pod == o.Pod && e.UID == o.UID && e.At.Equal(o.At) }

// Survivors are the pods that the kubelet could have evicted next, and that still run.
func (f Facts) Survivors(e Eviction) []Pod {
	return slices.DeleteFunc(slices.Clone(f.Pods), func(p Pod) bool {
		return p.Node != e.Node || p.Name == e.Pod || p.Ended() || p.Critical || !p.Started || !p.Created.Before(e.At)
	})
}
