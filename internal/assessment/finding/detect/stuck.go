package detect

import (
	"slices"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// Stuck is a filesystem or a device that does not answer. One that is slow does answer.
const Stuck finding.Kind = "stuck"

// stuckForGood is after how long a silent disk counts as broken. The kernel calls a task hung after the same time.
const stuckForGood = 2 * time.Minute

func stuck(facts Facts) (found []finding.Finding) {
	health := facts.Health
	for _, d := range health.Disks {
		if d.SilentSince.IsZero() {
			continue
		}
		silence := health.At.Sub(d.SilentSince)
		f := stuckFinding(d.Device, d.name())
		f.Broken = d.Essential && silence >= stuckForGood
		f.Evidence = append([]string{"it has completed no request for at least " + termtext.Roughly(silence.Seconds())}, said("the kernel", d.KernelLog)...)
		f.Steps = []finding.Step{d.kernelLogStep()}
		if d.Essential {
			f.Severity = finding.Critical
			f.Summary = "pods can't start or write: " + d.name() + " does not answer"
			reconnect := finding.Step{Device: d.Device, Risk: finding.Ask, Text: "bring back its server or its attachment, and writes go on; otherwise replace the node"}
			f.Steps = []finding.Step{health.cordon(), d.kernelLogStep(), reconnect}
		}
		found = append(found, f)
	}
	// A directory's figures are kept under the device that it was last seen on. The check knows which one is silent now.
	isLocated := len(finding.Findings(found).Critical()) > 0
	for _, fs := range facts.Filesystems {
		isListed := slices.ContainsFunc(found, func(f finding.Finding) bool { return f.Device == fs.Device })
		if !fs.Stuck || isListed || fs.Essential && isLocated {
			continue
		}
		f := stuckFinding(fs.Device, fs.Name)
		if fs.Essential { // it may only be slow to give its figures
			f.Severity = finding.Error
			f.Headline = "None of the disks that respond is short, but on one that does not, pods may fail to start or write."
		}
		found = append(found, f)
	}
	return found
}

func stuckFinding(device, name string) finding.Finding {
	f := finding.Finding{Severity: finding.Warning, Label: "STUCK", State: "STUCK", Device: device}
	f.Summary = name + " does not answer, and may be full"
	f.Headline = "None of the disks that respond is short."
	return f
}
