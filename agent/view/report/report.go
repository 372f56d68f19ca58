// Package report forwards to internal/view/webpage, for programs that import it by this path.
package report

import (
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/assessment/history/archive"
	"github.com/cleave-cri/cleave/internal/view/webpage"
)

type (
	Chart  = webpage.Chart
	Disk   = webpage.Disk
	Event  = webpage.Event
	Line   = webpage.Line
	Page   = webpage.Page
	Panel  = webpage.Panel
	Series = webpage.Series
	Tile   = webpage.Tile
)

// Add calls [webpage.Add].
func Add(tiles []Tile, a history.Amount, path ...string) []Tile {
	return webpage.Add(tiles, a, path...)
}

// NewPanel calls [webpage.NewPanel].
func NewPanel(h archive.History, from, until time.Time, disks []Disk) Panel {
	return webpage.NewPanel(h, from, until, disks)
}

// OfRecords calls [webpage.OfRecords].
func OfRecords(file string, since time.Time, pod string) (Page, explain.Timeline, error) {
	return webpage.OfRecords(file, since, pod)
}

// Threshold calls [webpage.Threshold].
func Threshold(decider string, thresholds []engine.Threshold, on history.Sample) history.Threshold {
	return webpage.Threshold(decider, thresholds, on)
}
