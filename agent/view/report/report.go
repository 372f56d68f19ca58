// Package report forwards to internal/report, for programs that import it by this path.
package report

import (
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/history"
	"github.com/cleave-cri/cleave/internal/history/archive"
	"github.com/cleave-cri/cleave/internal/report"
)

type (
	Chart  = report.Chart
	Disk   = report.Disk
	Event  = report.Event
	Line   = report.Line
	Page   = report.Page
	Panel  = report.Panel
	Series = report.Series
	Tile   = report.Tile
)

// Add calls [report.Add].
func Add(tiles []Tile, a history.Amount, path ...string) []Tile { return report.Add(tiles, a, path...) }

// NewPanel calls [report.NewPanel].
func NewPanel(h archive.History, from, until time.Time, disks []Disk) Panel {
	return report.NewPanel(h, from, until, disks)
}

// OfRecords calls [report.OfRecords].
func OfRecords(file string, since time.Time, pod string) (Page, explain.Timeline, error) {
	return report.OfRecords(file, since, pod)
}

// Threshold calls [report.Threshold].
func Threshold(decider string, thresholds []engine.Threshold, on history.Sample) history.Threshold {
	return report.Threshold(decider, thresholds, on)
}
