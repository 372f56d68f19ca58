// Package history forwards to internal/assessment/history, for programs that import it by this path.
package history

import (
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/assessment/history/archive"
)

const (
	KeptOwners  = history.KeptOwners
	TrendPeriod = history.TrendPeriod
	FileName    = archive.FileName
	SizeBytes   = archive.SizeBytes
	Step        = archive.Step
	Kept        = archive.Kept
)

type (
	Amount    = history.Amount
	Change    = archive.Change
	Forecast  = history.Forecast
	Growth    = archive.Growth
	History   = archive.History
	Part      = history.Part
	Sample    = history.Sample
	Threshold = history.Threshold
	Trend     = history.Trend
	Writer    = archive.Writer
)

// Find calls [history.Find].
func Find(parts []Part, name string) (_ Amount, ok bool) { return history.Find(parts, name) }

// Open calls [archive.Open].
func Open(stateDir string) (_ *Writer, lost string, err error) { return archive.Open(stateDir) }

// Read calls [archive.Read].
func Read(stateDir string, from, until time.Time) (History, error) {
	return archive.Read(stateDir, from, until)
}

// Sum calls [history.Sum].
func Sum(parts []Part) []Part { return history.Sum(parts) }
