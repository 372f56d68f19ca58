// Package webpage is the page for a browser: its data, and one HTML file that draws them and loads
// nothing from elsewhere. It knows no running node.
package webpage

import (
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/assessment/history/archive"
)

// Page is all that a page shows. Its JSON is for page.js only.
type Page struct {
	Title string `json:"title"`
	// RefreshSeconds is how often the page asks its server again; 0 in a file.
	RefreshSeconds float64 `json:"refreshSeconds,omitempty"`
	// Panels stand side by side.
	Panels []Panel `json:"panels"`
}

// Panel is a node during a period.
type Panel struct {
	Title string `json:"title,omitempty"`
	// Summary is what to read first.
	Summary  []Line   `json:"summary,omitempty"`
	Problems []string `json:"problems,omitempty"`
	Layout   string   `json:"layout,omitempty"`
	// From and Until are the period, in milliseconds since 1970 like all times of charts.
	From  int64 `json:"from"`
	Until int64 `json:"until"`
	// Elapsed shows times as the time since From.
	Elapsed bool    `json:"elapsed,omitempty"`
	Disks   []Disk  `json:"disks,omitempty"`
	Events  []Event `json:"events,omitempty"`
	// OmittedEvents is how many more there are.
	OmittedEvents int `json:"omittedEvents,omitempty"`
	// Incomplete says why Events may lack evictions; empty if it has all.
	Incomplete string `json:"incomplete,omitempty"`
}

// Line is a text with a label, which is empty if the line continues the one before.
type Line struct {
	Label string `json:"label"`
	Text  string `json:"text"`
	// Severity is empty for a line that is not marked.
	Severity Severity `json:"severity,omitempty"`
}

// Severity is how a line is marked. Its values are classes of page.css.
type Severity string

// The severities.
const (
	Grave   Severity = "grave"
	Warning Severity = "warning"
)

// Disk is a filesystem at one moment, with its chart.
type Disk struct {
	history.Sample
	// ShortBytes and ShortInodes say what is short at that moment.
	ShortBytes  bool `json:"shortBytes,omitempty"`
	ShortInodes bool `json:"shortInodes,omitempty"`
	// Fullest says that the moment is the fullest of the period, not its end.
	Fullest bool `json:"fullest,omitempty"`
	// Folded says that its chart and owners are shown only on request.
	Folded bool `json:"folded,omitempty"`
	// Device is for requests for folders.
	Device     string `json:"device,omitempty"`
	Mountpoint string `json:"mountpoint,omitempty"`
	// Tiles are its owners.
	Tiles []Tile `json:"tiles,omitempty"`
	Chart Chart  `json:"chart"`
	// Next is what happens when it is short, Ranking the pods in the order of eviction.
	Next    []string `json:"next,omitempty"`
	Ranking []string `json:"ranking,omitempty"`
}

// Event is a mark on the charts.
type Event struct {
	At int64 `json:"at"`
	// Kind is "evicted", "deleted" or "started".
	Kind string `json:"kind"`
	Text string `json:"text"`
}

// mostEvents is how many events of each kind a panel has: the newest.
const mostEvents = 100

// NewPanel shows a period of a history. disks are the filesystems to show; without any it shows
// each of the history at its fullest.
func NewPanel(h archive.History, from, until time.Time, disks []Disk) Panel {
	p := Panel{From: from.UnixMilli(), Until: max(until.UnixMilli(), from.UnixMilli()+1), Disks: slices.Clone(disks)}
	if len(disks) == 0 {
		p.Disks = fullest(h.Samples)
	}
	for i := range p.Disks {
		d := &p.Disks[i]
		d.ShortBytes, d.ShortInodes = assessment.WasShort(d.Sample, false), assessment.WasShort(d.Sample, true)
		d.Chart = newChart(h.Of(d.ID), p.From, p.Until)
		d.Owners, d.Kinds = nil, nil // Tiles and Chart have them
	}
	count := map[string]int{}
	for _, e := range slices.Backward(h.Events) {
		if !e.Marked() || e.At.Before(from) || e.At.After(until) {
			continue
		}
		kind := e.What
		if e.Deleted > 0 || kind == explain.Lost {
			kind = "deleted"
		}
		if count[kind]++; count[kind] > mostEvents {
			p.OmittedEvents++
			continue
		}
		if held := explain.HeldBy(h.Events, e.UID); held != "" && kind == "evicted" {
			e.Text = strings.TrimSuffix(e.Text, ".") + ". It had " + held
		}
		p.Events = append(p.Events, Event{At: e.At.UnixMilli(), Kind: kind, Text: strings.TrimSpace(e.Pod + " " + e.Text)})
	}
	return p
}

func fullest(samples []history.Sample) (disks []Disk) {
	for _, s := range samples {
		if i := slices.IndexFunc(disks, func(d Disk) bool { return d.ID == s.ID }); i < 0 {
			disks = append(disks, Disk{Sample: s, Fullest: true})
		} else if s.Fuller(disks[i].Sample) {
			disks[i].Sample = s
		}
	}
	for i, d := range disks {
		for _, o := range d.Owners {
			disks[i].Tiles = Add(disks[i].Tiles, o.Amount, o.Name)
		}
	}
	return disks
}
