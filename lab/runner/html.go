package runner

import (
	"slices"
	"time"

	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/assessment/history/archive"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/live"
	"github.com/cleave-cri/cleave/internal/view/outcome"
	"github.com/cleave-cri/cleave/internal/view/webpage"
)

// charts collects the statuses of a run for its page: a run is too short for cleave's own history.
type charts struct {
	samples []history.Sample
	// disks has each filesystem at its fullest.
	disks  []webpage.Disk
	layout string
}

func (c *charts) add(s view.Status, now time.Time) {
	c.samples, c.layout = append(c.samples, s.Samples(now)...), s.LayoutText()
	for _, f := range s.Filesystems {
		d := live.Disk(s, f, now)
		d.Fullest = true
		// Of equally full moments the last has the best figures of owners.
		if i := slices.IndexFunc(c.disks, func(have webpage.Disk) bool { return have.ID == d.ID }); i < 0 {
			c.disks = append(c.disks, d)
		} else if !c.disks[i].Fuller(d.Sample) {
			c.disks[i] = d
		}
	}
}

// writeHTML writes the page of a run, beside the simulator's if that was asked for.
func (r *run) writeHTML(file string, rep *report, simulator *Simulator) error {
	now := time.Now()
	kept, unread := archive.Read(r.node.Cleave.Config().StateDir, r.t0, now)
	starts := slices.DeleteFunc(kept.Events, func(e explain.Event) bool { return e.What != "started" })
	events := explain.Timeline{Events: outcome.Marks(rep.facts.result.Events, r.t0, sentence)}.With(starts, r.t0, "").Events
	p := webpage.NewPanel(archive.History{Samples: r.charts.samples, Events: events}, r.t0, now, r.charts.disks)
	p.Title, p.Elapsed, p.Layout, p.Summary = "On a real node", true, r.charts.layout, outcome.Summary(rep.facts.result)
	for _, u := range slices.Concat(rep.unexpected, rep.against) {
		p.Problems = append(p.Problems, "not as expected: "+u)
	}
	if unread != nil {
		p.Problems = append(p.Problems, "restarts are not known: "+unread.Error())
	}
	page := webpage.Page{Title: r.Title, Panels: []webpage.Panel{p}}
	if simulator != nil {
		simulated, err := simulator.Panel(r.Scenario, r.node.Profile)
		if err != nil {
			return err
		}
		page.Panels = append(page.Panels, simulated)
	}
	return page.WriteFile(file)
}
