package view

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/assessment/history/archive"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/node"
)

// shownChanges is how many owners and kinds of data that grew are named, shownEvictions how many
// evicted pods.
const shownChanges, shownEvictions = 5, 10

// Grew is what grew in a period, by the history.
type Grew struct {
	// Filesystems are those of which the history has a sample in the period.
	Filesystems []archive.Growth `json:"filesystems"`
	// Evicted are the pods that were evicted in the period, and so have nothing now.
	Evicted []EvictedPod `json:"evicted,omitempty"`
	// Problem says why there are no filesystems.
	Problem string `json:"problem,omitempty"`
}

// EvictedPod is a pod that cleave or the kubelet has evicted.
type EvictedPod struct {
	At  time.Time `json:"at"`
	Pod string    `json:"pod"`
	By  string    `json:"by"`
	// Had is what it had on the disk, with its largest folders; empty if that is not known.
	Had string `json:"had,omitempty"`
}

// WithGrowth adds what grew in a period of the history. holders are all of the node's.
func (s Status) WithGrowth(h archive.History, holders []node.Holder, now time.Time) Status {
	s.Grew = &Grew{}
	whole := s
	whole.Holders = holders
	for _, e := range h.Events {
		if e.What == "evicted" {
			s.Grew.Evicted = append(s.Grew.Evicted, EvictedPod{At: e.At, Pod: e.Pod, By: ActionOf(e).By, Had: explain.HeldBy(h.Events, e.UID)})
		}
	}
	for _, sample := range whole.Samples(now) {
		if g, ok := h.Growth(sample); ok {
			s.Grew.Filesystems = append(s.Grew.Filesystems, withoutMoves(g, h, sample, whole.Holders))
		}
	}
	if len(s.Grew.Filesystems) == 0 {
		s.Grew.Problem = "the history has no sample in this period yet: choose a longer one, or ask again in a minute"
	}
	return s
}

// withoutMoves leaves out of a growth what has only changed owners: files of the host get one when they are
// written, and lose it when cleave restarts.
func withoutMoves(g archive.Growth, h archive.History, now history.Sample, holders []node.Holder) archive.Growth {
	kinds := []string{node.HolderNone, node.ClassHost, node.ClassHostPath, node.ClassHostOpen}
	names := slices.Clone(kinds)
	for _, holder := range holders {
		if holder.UID == "" && len(holder.Parts) > 0 && slices.Contains(kinds, holder.Parts[0].Class) {
			names = append(names, holder.Label())
		}
	}
	return g.Limited(names, h.GrowthOf(now, kinds))
}

func (g *Grew) write(out *termtext.Writer, now time.Time) {
	if g == nil {
		return
	}
	if g.Problem != "" {
		out.Printf("GREW   not known: %s\n", g.Problem)
	}
	for _, f := range g.Filesystems {
		out.Printf("GREW   %s since %s: %s", f.Name, termtext.Clock(f.Since, now), change(f.Used, f.Capacity))
		if more := f.Available.Minus(f.Least); more.Share(f.Capacity) >= 0.01 {
			out.Printf("; fullest at %s, with %s free", termtext.Clock(f.LeastAt, now), figure(f.Least, more.MostlyInodes(f.Capacity)))
		}
		out.Printf("\n")
		table, flush := out.Table()
		for _, c := range notable(f.Owners, f.Capacity) {
			by := change(c.Amount, f.Capacity)
			if c.AtLeast {
				by = "at least " + by
			}
			table.Printf("       %s\t%s, now %s\n", c.Name, by, figure(c.Now, c.MostlyInodes(f.Capacity)))
		}
		flush()
		var kinds []string
		for _, c := range notable(f.Kinds, f.Capacity) {
			kinds = append(kinds, c.Name+" "+change(c.Amount, f.Capacity))
		}
		if len(kinds) > 0 {
			out.Printf("       by kind: %s\n", strings.Join(kinds, ", "))
		}
	}
	earlier := max(len(g.Evicted)-shownEvictions, 0)
	for _, e := range g.Evicted[earlier:] {
		out.Printf("GONE   %s %s evicted %s%s\n", termtext.Clock(e.At, now), e.By, termtext.Name(e.Pod), strings.TrimSuffix(": "+termtext.Name(e.Had), ": "))
	}
	if earlier > 0 {
		out.Printf("       and %d before (`cleave timeline`)\n", earlier)
	}
}

// notable are the first changes, down to a twentieth of the largest.
func notable(changes []archive.Change, capacity history.Amount) []archive.Change {
	for i, c := range changes {
		if i == shownChanges || c.Share(capacity) < changes[0].Share(capacity)/20 {
			return changes[:i]
		}
	}
	return changes
}

// change is a difference in bytes, and in inodes too where these matter more.
func change(a, capacity history.Amount) string {
	text := "+" + figure(a, false)
	if a.Bytes < 0 {
		text = "-" + termtext.Bytes(uint64(-a.Bytes))
	}
	if a.MostlyInodes(capacity) {
		text += fmt.Sprintf(" and %+d inodes", a.Inodes)
	}
	return text
}

func figure(a history.Amount, inodes bool) string {
	if inodes {
		return fmt.Sprintf("%d inodes", a.Inodes)
	}
	return termtext.Bytes(uint64(max(a.Bytes, 0)))
}
