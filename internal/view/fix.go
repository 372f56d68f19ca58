package view

import (
	"slices"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/assessment/fix"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/ranking"
)

// WithPruneFlags sets the flags that lead the suggested prunes to the same runtime and configuration.
func (s Status) WithPruneFlags(flags []string) Status {
	s.pruneFlags = flags
	return s
}

// WithFix fills in [Status.Findings] and [Status.Fix].
func (s Status) WithFix() Status {
	s.Findings = s.Detect(time.Now())
	s.Fix = s.Findings.Critical().Steps()
	if s.Partial() {
		return s
	}
	n := fix.Node{
		Prunable: s.Prunable, PruneFlags: s.pruneFlags, Pods: s.PodSpecs, Unmounted: s.Unmounted,
		NoRuntime: s.noRuntime(), RuntimeDown: s.Runtime.Error != "", StoreHidden: s.RuntimeLacks != "",
	}
	for _, r := range s.Described() {
		f := s.Filesystem(r.Device)
		n.Targets = append(n.Targets, fix.Target{
			Disk: r.Disk, Name: termtext.Name(f.Label()), HasImages: slices.Contains(f.Roles, fsstats.ImageFS), ReserveBytes: f.UsedReserveBytes(),
			Holders: ranking.Holders(r.Disk, s.Owners()), Missing: s.missing(r, f),
			Others: slices.Concat(s.growSteps(r), s.unseenSteps(r), s.dockerSteps()), Lasting: s.lastingSteps(r),
			Question: func(d fix.Disk, h node.Holder) finding.Step { return s.question(r, d, s.visible(r, h)) },
		})
	}
	s.Fix = n.With(s.Findings)
	return s
}

// missing is [fix.Target.Missing].
func (s Status) missing(d Disk, f FilesystemStatus) string {
	switch {
	case f.Stuck:
		return "the disk does not answer"
	case d.Assumed:
		return "the kubelet's thresholds were not read"
	case f.Unmeasured > 0:
		return "not all usage is measured yet"
	case f.Balance == nil:
		return "the device was not checked for spare room yet"
	case s.Unchecked:
		return "the mounts of claims were not checked"
	}
	return ""
}

// addFix adds the last lines of the verdict.
func (s Status) addFix(out *Lines) {
	label := "FIX"
	for _, step := range s.Fix {
		line := gateway.Line{Label: label, Text: "# " + shortIDs(step.Text)}
		if step.Command != "" {
			line.Commands = []string{step.Command}
		}
		*out, label = append(*out, line), ""
	}
}
