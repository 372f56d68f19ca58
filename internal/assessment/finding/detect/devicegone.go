package detect

import (
	"slices"

	"github.com/cleave-cri/cleave/internal/assessment/finding"
)

// DeviceGone is a mounted filesystem whose device was detached or has failed.
const DeviceGone finding.Kind = "device-gone"

func deviceGone(facts Facts) (found []finding.Finding) {
	for _, d := range facts.Health.Disks {
		if !d.Gone {
			continue
		}
		f := facts.Health.broken(d, "DISK GONE", "has lost its device")
		attach := finding.Step{Device: d.Device, Risk: finding.Ask, Text: "attach the disk again; its mount works only after it was made anew"}
		f.Steps = facts.Health.repairSteps(d)
		f.Steps = slices.Insert(f.Steps, len(f.Steps)-1, attach)
		found = append(found, f)
	}
	return found
}
