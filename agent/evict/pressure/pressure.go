// Package pressure says which of a node's filesystems are short, one by one, by the result of each
// pass of the engine. The kubelet has one condition for all of them (GAP-39). It does no I/O and
// reads no clock; only agent and agent/evict may import it.
package pressure

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/fsstats"
)

// Filesystem is the state of one filesystem.
type Filesystem struct {
	Role fsstats.Role
	// Short says that it is below a threshold, or below the margin above one, whatever its grace
	// period, or was within the transition period (SYN-11); Hard that one of these thresholds is a
	// hard one. While a pod is being evicted for it, it counts as below a threshold: the eviction
	// may begin just before that is met, and the next pod would fill the disk again.
	Short, Hard bool
	// HardUntil is when Hard ends at the earliest.
	HardUntil time.Time
	// Text has the figures as text.
	Text string
}

// State is the state of all filesystems with known figures, at one time.
type State struct {
	At          time.Time
	Filesystems []Filesystem
}

// Hard lists the filesystems below a hard threshold.
func (p State) Hard() []Filesystem {
	return slices.DeleteFunc(slices.Clone(p.Filesystems), func(f Filesystem) bool { return !f.Hard })
}

// Tracker remembers when each filesystem was last short. The zero Tracker is ready to use; it is not safe
// for concurrent use.
type Tracker struct {
	short, hard map[fsstats.Role]time.Time
	// evicted are the pods that are being evicted, with the signal that was short, until they are
	// gone.
	evicted map[string]engine.Signal
}

// roles are the filesystems with their signals.
var roles = []struct {
	role          fsstats.Role
	bytes, inodes engine.Signal
}{
	{fsstats.NodeFS, engine.NodeFSAvailable, engine.NodeFSInodesFree},
	{fsstats.ImageFS, engine.ImageFSAvailable, engine.ImageFSInodesFree},
	{fsstats.ContainerFS, engine.ContainerFSAvailable, engine.ContainerFSInodesFree},
}

// Passed adds a pass and returns the present state of the filesystems. leaving are the UIDs of the
// pods that are being evicted. A filesystem without figures is left out: its state is unknown.
func (tr *Tracker) Passed(r record.Record, leaving []string) State {
	if tr.short == nil {
		tr.short, tr.hard, tr.evicted = map[fsstats.Role]time.Time{}, map[fsstats.Role]time.Time{}, map[string]engine.Signal{}
	}
	for _, e := range r.Evicted {
		if e.Error == "" && !e.Refusable {
			tr.evicted[e.UID] = r.Decision.Threshold.Signal
		}
	}
	now := r.Input.Now
	p := State{At: now}
	if r.Input.Summary == nil {
		return p
	}
	seen := r.Input.Summary.Observe()
	met := below(r, seen)
	for _, of := range roles {
		o, ok := seen[of.bytes]
		if !ok {
			continue
		}
		f := Filesystem{Role: of.role, Text: explain.Free(of.bytes, o)}
		for _, t := range met {
			if t.Signal != of.bytes && t.Signal != of.inodes {
				continue
			}
			tr.short[of.role] = now
			if t.Hard() {
				tr.hard[of.role] = now
			}
			f.Text = fmt.Sprintf("%s: %s", explain.Rounded(t.String()), explain.Free(t.Signal, seen[t.Signal]))
			if !slices.ContainsFunc(r.Next.Met, func(m engine.MetThreshold) bool { return m.Threshold.Same(t) }) {
				f.Text += "; the threshold is the kubelet's plus cleave's margin"
			}
		}
		for _, signal := range tr.evicted {
			if r.Next.Layout != nil && r.Next.Layout.WithThirdDisk().Together(of.bytes, signal) {
				tr.short[of.role], tr.hard[of.role] = now, now
			}
		}
		f.Short, f.Hard = within(tr.short, of.role, now, r.Config.TransitionPeriod), within(tr.hard, of.role, now, r.Config.TransitionPeriod)
		f.HardUntil = tr.hard[of.role].Add(r.Config.TransitionPeriod)
		if at := tr.short[of.role]; f.Short && at.Before(now) {
			f.Text += fmt.Sprintf("; last short at %s, pressure ends %s after that", at.UTC().Format(time.TimeOnly), r.Config.TransitionPeriod)
		}
		p.Filesystems = append(p.Filesystems, f)
	}
	maps.DeleteFunc(tr.evicted, func(uid string, _ engine.Signal) bool { return !slices.Contains(leaving, uid) })
	return p
}

// below lists the thresholds that are met, and those whose margin is: new pods are kept away before
// one of the kubelet's thresholds is met and it evicts.
func below(r record.Record, seen engine.Observations) []engine.Threshold {
	var out []engine.Threshold
	for _, m := range r.Next.Met {
		out = append(out, m.Threshold)
	}
	if r.Next.Layout == nil {
		return out
	}
	layout := r.Next.Layout.WithThirdDisk()
	lines, _ := engine.DefaultMargin().Above(r.Config.Thresholds, layout, seen)
	lines, _ = engine.WithContainerFS(lines, layout)
	for _, t := range lines {
		if o, ok := seen[t.Signal]; ok && t.Met(o) {
			out = append(out, t)
		}
	}
	return out
}

// within says whether something was so now or within the last while. Times in the future, left from
// before the clock was set back, don't count.
func within(last map[fsstats.Role]time.Time, role fsstats.Role, now time.Time, while time.Duration) bool {
	at, ok := last[role]
	return ok && !at.After(now) && (at.Equal(now) || now.Sub(at) < while)
}
