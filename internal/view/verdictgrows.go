package view

import (
	"cmp"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/ranking"
)

// causes are the lines of GROWS: one for each owner that has grown, and one for all that were only seen writing.
func (s Status) causes(d Disk) (lines []string) {
	victim := cmp.Or(s.decision(d), &assessment.Decision{}).Victim
	for _, c := range d.Causes {
		switch {
		case c.Writing():
		case victim != nil && c.Pod == victim.Pod:
			lines = slices.Insert(lines, min(len(lines), shown-1), c.Text) // never among those that are cut
		default:
			lines = append(lines, c.Text)
		}
	}
	if lines = atMost(lines, "more cause"); d.writers() != "" {
		lines = append(lines, d.writers())
	}
	return lines
}

// writers says who was seen writing, and how long the disk will last; empty if none was.
func (d Disk) writers() string { return d.rates(assessment.Cause.Writing) }

// rates is writers for some of the causes.
func (d Disk) rates(of func(assessment.Cause) bool) string {
	var names []string
	for _, c := range d.Causes {
		if of(c) && len(names) < ranking.MostNamed {
			names = append(names, c.Name+" +"+d.Format(clamp.Uint64(c.PerSecond)))
		}
	}
	if len(names) == 0 {
		return ""
	}
	text := strings.Join(names, ", ") + " a second"
	if in := d.SecondsTo(0); in != nil && *in > 0 {
		text += "; at this rate the disk is full in " + termtext.Roughly(*in)
	}
	return text
}

// addGrowing says who is writing to the filesystems that are not short.
func (s Status) addGrowing(out *Lines) {
	said := map[string]bool{}
	for _, d := range worded(s.Assessment) {
		f := s.Filesystem(d.Device)
		text := d.rates(func(c assessment.Cause) bool { return c.PerSecond > 0 && c.Name != "" })
		if text != "" && !s.IsShort(f) && !said[d.Device] {
			said[d.Device] = true
			out.addf("GROWS", "on %s: %s", f.Label(), text)
		}
	}
}

// writerFirst puts the holder that writes fastest before the others.
func (s Status) writerFirst(d Disk, holders []node.Holder) []node.Holder {
	for _, c := range d.Causes {
		if h, ok := ranking.HolderOf(c, ranking.Holders(d.Disk, s.Holders), nil); ok && c.Writing() && c.Owner != assessment.Unowned {
			return append([]node.Holder{h}, slices.DeleteFunc(slices.Clone(holders), func(other node.Holder) bool { return other.ID() == h.ID() })...)
		}
	}
	return holders
}
