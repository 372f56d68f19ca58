// Package history forwards to internal/history, for programs that import it by this path.
package history

import (
	"time"

	"github.com/cleave-cri/cleave/internal/history"
)

const (
	KeptOwners  = history.KeptOwners
	TrendPeriod = history.TrendPeriod
	FileName    = history.FileName
	SizeBytes   = history.SizeBytes
	Step        = history.Step
	Kept        = history.Kept
)

type (
	Amount    = history.Amount
	Change    = history.Change
	Forecast  = history.Forecast
	Growth    = history.Growth
	History   = history.History
	Part      = history.Part
	Sample    = history.Sample
	Threshold = history.Threshold
	Trend     = history.Trend
	Writer    = history.Writer
)

// Find calls [history.Find].
func Find(parts []Part, name string) (_ Amount, ok bool) { return history.Find(parts, name) }

// Open calls [history.Open].
func Open(stateDir string) (_ *Writer, lost string, err error) { return history.Open(stateDir) }

// Read calls [history.Read].
func Read(stateDir string, from, until time.Time) (History, error) {
	return history.Read(stateDir, from, until)
}

// Sum calls [history.Sum].
func Sum(parts []Part) []Part { return history.Sum(parts) }
