package detect

import (
	"fmt"
	"slices"

	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// Short is a disk that has less space or fewer inodes than its threshold.
const Short finding.Kind = "short"

// Tight is a disk that is nearly full, or that a person should look at for another reason.
const Tight finding.Kind = "tight"

func short(facts Facts) (found []finding.Finding) {
	for _, d := range facts.Disks.Short() {
		f := finding.Finding{Severity: finding.Error, Label: "SHORT", State: "SHORT", Device: d.Device, Inodes: d.Inodes, Summary: facts.Describe(d)}
		switch {
		case facts.NoRuntime:
		case isFull(d):
			f.Summary += "; pods can't start or write there"
		case facts.Conditions.DiskPressureSince != nil && d.Watched:
			f.Summary += "; new pods can't start"
		}
		if facts.isShortOnlyByGuess(d) {
			f.Severity = finding.Warning
		}
		found = append(found, f)
	}
	return found
}

// isShortOnlyByGuess reports whether a disk is short by the default thresholds of a kubelet that is not there, and by nothing else.
func (f Facts) isShortOnlyByGuess(d assessment.Disk) bool {
	minimum := f.filesystem(d.Device).Minimum.Of(d.Capacity, d.Inodes)
	return !f.KubeletFound && len(d.Marks) > 0 && d.Available >= minimum && d.Available > 0
}

// isFull reports whether writes fail. xfs refuses them while it still shows some blocks.
func isFull(d assessment.Disk) bool {
	return d.Available < d.Pick(1<<20, 4)
}

func (f Facts) anyFull() bool { return slices.ContainsFunc(f.Disks.Short(), isFull) }

func tight(facts Facts) (found []finding.Finding) {
	for _, d := range facts.Disks.Notable() {
		if !d.Short() {
			found = append(found, finding.Finding{Severity: finding.Info, Label: "TIGHT", Device: d.Device, Inodes: d.Inodes, Summary: facts.Describe(d)})
		}
	}
	return found
}

// Describe says how much of a disk is available, and below what the kubelet acts.
func (f Facts) Describe(d assessment.Disk) string {
	gap := ""
	if !d.Inodes {
		gap = termtext.Gap(d.Available, d.Line)
	}
	return fmt.Sprintf("%s: %s free of %s%s; %s", f.filesystem(d.Device).Name, d.Format(d.Available), d.Figure(d.Capacity), gap, f.thresholdText(d))
}

func (f Facts) thresholdText(d assessment.Disk) string {
	text := "the kubelet has no threshold for it"
	switch marked := len(d.Marks) > 0; {
	case f.NoRuntime:
		return "it counts as short below " + d.Figure(d.Line)
	case !f.KubeletFound && marked:
		return "no kubelet was found; by default it evicts " + marksText(d)
	case !f.KubeletFound:
		text = "no kubelet was found"
	case !d.Watched:
		text = "the kubelet does not watch this disk"
	case d.Assumed && !marked:
		text = "the kubelet's thresholds are unknown"
	case d.Assumed:
		return "the kubelet's thresholds are unknown; by default it evicts " + marksText(d)
	case marked:
		return "the kubelet evicts " + marksText(d)
	}
	if d.Line == 0 {
		return text
	}
	return text + "; it counts as short below " + d.Figure(d.Line)
}

// marksText names the highest threshold, and a hard one below a soft one too.
func marksText(d assessment.Disk) string {
	text := "below " + d.Figure(d.Line)
	soft, hard := d.Soft(), d.Hard()
	if soft != nil {
		text += " after " + termtext.Roughly(soft.GraceSeconds)
	}
	if soft != nil && hard != nil {
		text += ", and at once below " + d.Figure(hard.Least)
	}
	return text
}
