package simulate

import (
	"strings"
	"time"

	"github.com/cleave-cri/cleave/engine/sim"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/assessment/history/archive"
	"github.com/cleave-cri/cleave/internal/view/outcome"
	"github.com/cleave-cri/cleave/internal/view/webpage"
	"github.com/cleave-cri/cleave/lab/scenario"
)

// Panel plays a scenario under a profile and returns its part of a page.
func Panel(s *scenario.Scenario, profile sim.Profile) (webpage.Panel, error) {
	w, began := World(s), time.Unix(0, 0).UTC()
	var h archive.History
	disks, fullest := make([]webpage.Disk, len(w.Filesystems)), make([][]sim.Usage, len(w.Filesystems))
	result, err := sim.PlayWatched(w, profile, func(snapshot sim.Snapshot) {
		for i := range disks {
			sample := sampleOf(w, i, snapshot, began)
			if h.Samples = append(h.Samples, sample); sample.Fuller(disks[i].Sample) {
				disks[i], fullest[i] = webpage.Disk{Sample: sample, Fullest: true}, snapshot.Usage[i]
			}
		}
	})
	if err != nil {
		return webpage.Panel{}, err
	}
	for i := range disks {
		for _, u := range fullest[i] {
			disks[i].Tiles = webpage.Add(disks[i].Tiles, history.Amount{Bytes: u.Bytes, Inodes: u.Inodes}, u.Owner, u.Kind)
		}
	}
	h.Events = Marks(result.Events, began, func(e sim.Event) string { return strings.TrimSpace(e.By + " " + sentence([]sim.Event{e})) })
	p := webpage.NewPanel(h, began, began.Add(w.Lasts), disks)
	p.Title, p.Elapsed, p.Summary = "Simulated: the "+string(profile)+" profile", true, Summary(result)
	for _, setting := range ownSettings(s, profile) {
		p.Summary = append(p.Summary, webpage.Line{Label: "set for this profile alone", Text: setting})
	}
	for _, u := range Check(s.Expect[string(profile)], result) {
		p.Problems = append(p.Problems, "not as expected: "+u)
	}
	return p, nil
}

// Summary is the outcome of a run as the first lines of a page.
func Summary(r *sim.Result) (lines []webpage.Line) { return outcome.Summary(r) }

// Marks are the evictions, deletions and restarts among the events of a run, each with its text.
func Marks(events []sim.Event, began time.Time, text func(sim.Event) string) (out []explain.Event) {
	return outcome.Marks(events, began, text)
}

func sampleOf(w *sim.World, disk int, snapshot sim.Snapshot, began time.Time) history.Sample {
	f := w.Filesystems[disk]
	s := history.Sample{At: began.Add(snapshot.At), ID: f.Name, Name: f.Name, Capacity: history.Amount{Bytes: f.CapacityBytes, Inodes: f.Inodes}}
	for i, on := range []int{w.Node, w.Image, w.Container, w.Node} {
		if on == disk {
			s.Roles = append(s.Roles, []string{"nodefs", "imagefs", "containerfs", "logs"}[i])
		}
	}
	for _, u := range snapshot.Usage[disk] {
		a := history.Amount{Bytes: u.Bytes, Inodes: u.Inodes}
		s.Used = s.Used.Plus(a)
		s.Owners, s.Kinds = append(s.Owners, history.Part{Name: u.Owner, Amount: a}), append(s.Kinds, history.Part{Name: u.Kind, Amount: a})
	}
	s.Owners, s.Kinds, s.Available = history.Sum(s.Owners), history.Sum(s.Kinds), s.Capacity.Minus(s.Used)
	s.Thresholds = []history.Threshold{webpage.Threshold("kubelet", snapshot.Kubelet, s), webpage.Threshold("cleave", snapshot.Cleave, s)}
	return s.Largest(history.KeptOwners)
}

// writeHTML writes the page of a scenario, with the profiles side by side.
func writeHTML(file string, s *scenario.Scenario, profiles []sim.Profile) error {
	page := webpage.Page{Title: s.Title}
	for _, profile := range profiles {
		p, err := Panel(s, profile)
		if err != nil {
			return err
		}
		page.Panels = append(page.Panels, p)
	}
	return page.WriteFile(file)
}
