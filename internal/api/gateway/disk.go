package gateway

import (
	"cmp"
	"slices"

	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/assessment/finding/detect"
)

// Disk is a filesystem of a node, by space or by inodes, whichever is more urgent.
type Disk struct {
	Device string `json:"device"`
	// Holds names the kinds of data on it.
	Holds string `json:"holds"`
	// Inodes says that the figures count inodes instead of bytes.
	Inodes    bool   `json:"inodes,omitempty"`
	Available uint64 `json:"available"`
	Capacity  uint64 `json:"capacity"`
	// Threshold is what has to be available; 0 if there is none.
	Threshold uint64 `json:"threshold,omitempty"`
	// Room is the share of the disk that is available above the threshold; negative below it.
	Room  float64 `json:"room"`
	Short bool    `json:"short,omitempty"`
	// Largest is the pod or other holder that has most of it.
	Largest string `json:"largest,omitempty"`
	// ShortInSeconds is when it will be short at the rate of the last hours, Grower who grows most.
	ShortInSeconds *float64 `json:"shortInSeconds,omitempty"`
	Grower         string   `json:"grower,omitempty"`
	// Stuck says that it does not answer. Failing says that pods or calls fail for another reason than a shortage of this disk.
	Stuck   bool `json:"stuck,omitempty"`
	Failing bool `json:"failing,omitempty"`
	// HeldPods is how many pods cleave keeps from starting on the node; only its most urgent disk has it.
	HeldPods int `json:"heldPods,omitempty"`
	// The rest is missing in the answer of an older cleave.

	State assessment.State `json:"state,omitempty"`
	// Assumed says that Threshold is a kubelet's default, since the node's own is unknown.
	Assumed bool               `json:"assumed,omitempty"`
	Causes  []assessment.Cause `json:"causes,omitempty"`
	// DiskPressure is the node's condition, if that is known; only its most urgent disk has it.
	DiskPressure *bool `json:"diskPressure,omitempty"`
	// Findings are those about it that have a state, the gravest first. Those about the node are with the first disk.
	Findings finding.Findings `json:"findings,omitempty"`
}

// DisksOf lists each assessed filesystem once, the most urgent first. describe adds what an assessment does not have.
func DisksOf(all assessment.Disks, describe func(assessment.Disk, *Disk)) []Disk {
	out := []Disk{}
	for i, d := range all {
		if len(all[:i].On(d.Device)) > 0 {
			continue
		}
		row := Disk{
			Device: d.Device, Inodes: d.Inodes, Available: d.Available, Capacity: d.Capacity, Threshold: d.Line, Room: d.Room(), Short: d.Short(),
			State: d.State, Assumed: d.Assumed, Causes: d.Causes,
		}
		if f := all.Forecast(d.Device); f != nil {
			row.ShortInSeconds, row.Grower = &f.InSeconds, f.Grower
		}
		describe(d, &row)
		out = append(out, row)
	}
	return out
}

// WithFindings gives each finding that has a state to the row of its device, and adds a row if that has none. Rows with
// critical findings come first.
func WithFindings(rows []Disk, findings finding.Findings) []Disk {
	for _, f := range findings {
		if f.State == "" {
			continue
		}
		i := slices.IndexFunc(rows, func(row Disk) bool { return f.Device == "" || row.Device == f.Device })
		if i < 0 {
			i = len(rows)
			rows = append(rows, Disk{Device: f.Device})
		}
		rows[i].Findings = append(rows[i].Findings, f)
		// An older plugin knows only this flag.
		rows[i].Failing = rows[i].Failing || f.Kind != detect.Short && f.Severity.Rank() <= finding.Error.Rank()
	}
	slices.SortStableFunc(rows, func(a, b Disk) int { return cmp.Compare(len(b.Findings.Critical()), len(a.Findings.Critical())) })
	return rows
}
