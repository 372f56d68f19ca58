// Package pressure says which of a node's filesystems are short, one by one, by the result of each
// pass of the engine. The kubelet has one condition for all of them (GAP-39). It does no I/O and
// reads no clock.
package pressure

import (
	"fmt"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/node"
)

// Filesystem is the state of one filesystem.
type Filesystem struct {
	Role fsstats.Role
	// Short says that it is below a threshold, whatever its grace period, or was within the transition
	// period (SYN-11); Hard that one of these thresholds is a hard one. A line at which cleave evicts a pod
	// counts as a threshold: the next pod would fill the disk again.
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
}

// Passed adds a pass and returns the present state of the filesystems. A filesystem without figures is left
// out: its state is unknown.
func (tr *Tracker) Passed(r record.Record) State {
	if tr.short == nil {
		tr.short, tr.hard = map[fsstats.Role]time.Time{}, map[fsstats.Role]time.Time{}
	}
	now, period := r.Input.Now, r.Config.TransitionPeriod
	p := State{At: now}
	if r.Input.Summary == nil || r.Next.Layout == nil {
		return p
	}
	seen, met := r.Input.Summary.Observe(), slices.Clip(r.Next.Met)
	again := func(d engine.Departure) bool {
		return d.Owner != "" && r.Decision.Victim != nil && d.Owner == r.Decision.Victim.Owner
	}
	// A refusable eviction may not take place, and counts only if the pod's owner has filled the disk before.
	if len(r.Evicted) > 0 && (!r.Evicted[0].Refusable || slices.ContainsFunc(r.State.Gone, again)) {
		met = append(met, engine.MetThreshold{Threshold: r.Decision.Threshold})
	}
	for _, signal := range []engine.Signal{engine.NodeFSAvailable, engine.ImageFSAvailable, engine.ContainerFSAvailable} {
		o, ok := seen[signal]
		if !ok {
			continue
		}
		f := Filesystem{Role: node.RoleOf(signal), Text: explain.Free(signal, o)}
		for _, m := range met {
			if t := m.Threshold; r.Next.Layout.WithThirdDisk().Together(signal, t.Signal) {
				if tr.short[f.Role] = now; t.Hard() {
					tr.hard[f.Role] = now
				}
				f.Text = fmt.Sprintf("%s: %s", explain.Rounded(t.String()), explain.Free(t.Signal, seen[t.Signal]))
			}
		}
		f.Short, f.Hard, f.HardUntil = within(tr.short[f.Role], now, period), within(tr.hard[f.Role], now, period), tr.hard[f.Role].Add(period)
		if at := tr.short[f.Role]; f.Short && at.Before(now) {
			f.Text += fmt.Sprintf("; last short at %s, pressure ends %s after that", at.UTC().Format(time.TimeOnly), period)
		}
		p.Filesystems = append(p.Filesystems, f)
	}
	return p
}

// within says whether something was so now or within the last while. Times in the future, left from
// before the clock was set back, don't count.
func within(at, now time.Time, while time.Duration) bool {
	return at.Equal(now) || at.Before(now) && now.Sub(at) < while
}
