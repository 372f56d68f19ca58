package webpage

import (
	"cmp"
	"math"
	"path/filepath"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/assessment/history/archive"
)

// OfRecords shows a file of records from a time on, with its timeline.
func OfRecords(file string, since time.Time, pod string) (Page, explain.Timeline, error) {
	var h archive.History
	t, err := explain.VisitTimeline(file, since, pod, func(r record.Record) {
		if r.Input.Summary != nil && !r.Input.Now.Before(since) {
			h.Samples = append(h.Samples, recorded(r)...)
		}
	})
	h.Events = t.Events
	var from, until time.Time
	if n := len(t.Events); n > 0 {
		from, until = t.Events[0].At, t.Events[n-1].At
	}
	slices.SortStableFunc(h.Samples, func(a, b history.Sample) int { return a.At.Compare(b.At) })
	if n := len(h.Samples); n > 0 {
		if first := h.Samples[0].At; from.IsZero() || first.Before(from) {
			from = first
		}
		if last := h.Samples[n-1].At; last.After(until) {
			until = last
		}
	}
	p := NewPanel(h, from, until, nil)
	p.Summary = []Line{{Text: "Records have figures only for pods, and only for the moments of decisions."}}
	if t.Note != "" {
		p.Problems = []string{t.Note}
	}
	return Page{Title: filepath.Base(file), Panels: []Panel{p}}, t, err
}

// recorded are the filesystems as a decision saw them.
func recorded(r record.Record) (out []history.Sample) {
	roles := [][]string{{"nodefs", "imagefs", "containerfs"}}
	if r.Input.Layout != nil {
		switch r.Input.Layout.WithThirdDisk() {
		case engine.Dedicated:
			roles = [][]string{{"nodefs"}, {"imagefs", "containerfs"}}
		case engine.Split:
			roles = [][]string{{"nodefs", "containerfs"}, {"imagefs"}}
		case engine.Separate:
			roles = [][]string{{"nodefs"}, {"imagefs"}, {"containerfs"}}
		}
	}
	names, seen := map[string]string{}, r.Input.Summary.Observe()
	for _, p := range r.Input.Pods {
		names[p.UID] = p.Namespace + "/" + p.Name
	}
	for _, on := range roles {
		space, ok := seen[engine.Signal(on[0]+".available")]
		if !ok {
			continue
		}
		inodes := seen[engine.Signal(on[0]+".inodesFree")]
		s := history.Sample{
			At: r.Input.Now, ID: on[0], Name: on[0], Roles: on,
			Capacity: history.Amount{Bytes: space.Capacity, Inodes: inodes.Capacity}, Available: history.Amount{Bytes: space.Available, Inodes: inodes.Available},
		}
		s.Used = s.Capacity.Minus(s.Available)
		s.Thresholds = []history.Threshold{Threshold(r.Decider, r.Config.Thresholds, s)}
		for _, p := range r.Input.Summary.Pods {
			s.Owners = append(s.Owners, history.Part{Name: cmp.Or(names[p.UID], p.UID), Amount: usedOn(on, p)})
		}
		out = append(out, s.Largest(history.KeptOwners))
	}
	return out
}

// usedOn is what a pod uses of the filesystem that has these roles.
func usedOn(roles []string, p engine.PodStats) (sum history.Amount) {
	add := func(role string, f *engine.FSStats) {
		if f == nil || !slices.Contains(roles, role) {
			return
		}
		if f.UsedBytes != nil {
			sum.Bytes += int64(min(*f.UsedBytes, math.MaxInt64))
		}
		if f.InodesUsed != nil {
			sum.Inodes += int64(min(*f.InodesUsed, math.MaxInt64))
		}
	}
	for _, c := range p.Containers {
		add("containerfs", c.RootFS)
		add("nodefs", c.Logs)
	}
	for _, v := range p.Volumes {
		if v.Name == engine.EndedLayers {
			add("containerfs", &v.FSStats)
		} else if role, lasts := engine.LastingOn(v.Name); lasts {
			add(role, &v.FSStats)
		} else {
			add("nodefs", &v.FSStats)
		}
	}
	return sum
}

// Threshold is the highest of a decider's thresholds on a filesystem.
func Threshold(decider string, thresholds []engine.Threshold, on history.Sample) history.Threshold {
	out := history.Threshold{By: decider}
	if decider == "kubelet" {
		out.By = history.ByKubelet
	}
	lines := assessment.Of(assessment.Facts{Kubelet: assessment.Kubelet{Thresholds: thresholds}, Filesystems: []assessment.Filesystem{{Sample: on}}})
	out.Amount = history.AmountOf(lines.Get("", false).Line, lines.Get("", true).Line)
	return out
}
