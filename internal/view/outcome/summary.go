package outcome

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/engine/sim"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/view/webpage"
)

// Summary is the outcome of a run in a few lines.
func Summary(r *sim.Result) []webpage.Line {
	rejected, due := 0, 0
	var out []webpage.Line
	for _, e := range r.Events {
		if e.What == sim.ThresholdDue {
			due++
		}
	}
	for _, p := range r.Pods {
		rejected += p.Rejections
	}
	out = append(out, webpage.Line{Label: "evicted", Text: Counted(r.Evicted)}, webpage.Line{Label: "images removed", Text: Counted(r.ImagesRemoved)})
	out = append(out, webpage.Line{Label: "thresholds due", Text: fmt.Sprintf("%d times", due)})
	if rejected > 0 {
		out = append(out, webpage.Line{Label: "pods rejected", Text: fmt.Sprint(rejected)})
	}
	for _, p := range r.Pods {
		if p.NoSpace > 0 {
			out = append(out, webpage.Line{Label: "no space: " + p.Name, Text: p.NoSpace.String()})
		}
	}
	for _, h := range r.Host {
		if h.NoSpace > 0 {
			out = append(out, webpage.Line{Label: "no space: " + h.Name, Text: h.NoSpace.String()})
		}
	}
	for _, f := range r.Filesystems {
		out = append(out, webpage.Line{Label: "least available: " + f.Name, Text: termtext.Bytes(uint64(max(0, f.LeastAvailable)))})
		if f.LeastInodesFree > 0 && f.InodesFree != f.LeastInodesFree {
			out = append(out, webpage.Line{Label: "least inodes free: " + f.Name, Text: fmt.Sprint(f.LeastInodesFree)})
		}
	}
	var held []string
	for _, e := range r.Events {
		if e.What == sim.HeldBack && !slices.Contains(held, e.Rule) {
			held = append(held, e.Rule)
		}
	}
	if len(held) > 0 {
		out = append(out, webpage.Line{Label: "held back by", Text: strings.Join(held, ", ")})
	}
	return out
}

// Counted lists each name once, with its number of occurrences.
func Counted(list []string) string {
	if len(list) == 0 {
		return "none"
	}
	var names []string
	count := map[string]int{}
	for _, name := range list {
		if count[name]++; count[name] == 1 {
			names = append(names, name)
		}
	}
	const most = 4
	var parts []string
	for i, name := range names {
		if i == most {
			parts = append(parts, fmt.Sprintf("%d more", len(names)-most))
			break
		}
		if count[name] > 1 {
			name = fmt.Sprintf("%s (%d times)", name, count[name])
		}
		parts = append(parts, name)
	}
	return strings.Join(parts, ", ")
}

// Marks are the evictions, deletions and restarts among the events of a run, each with its text.
func Marks(events []sim.Event, began time.Time, text func(sim.Event) string) (out []explain.Event) {
	for _, e := range events {
		mark := explain.Event{At: began.Add(e.At)}
		switch e.What {
		case sim.PodEvicted:
			mark.What = "evicted"
		case sim.Restarted:
			mark.What = "started"
		case sim.ImageRemoved, sim.DeadRemoved, sim.LogRemoved:
			mark.What, mark.Deleted = "reclaimed", 1
		default:
			continue
		}
		mark.Text = text(e)
		out = append(out, mark)
	}
	return out
}
