package detect

import (
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// InstallStopped is a disk or the snapshotter of cleave's install that keeps all pods from starting.
const InstallStopped finding.Kind = "install-stopped"

// Undone is a part of cleave's install that is no longer in effect.
const Undone finding.Kind = "install-undone"

func installStopped(facts Facts) []finding.Finding {
	if facts.InstallStopped == "" {
		return nil
	}
	return []finding.Finding{stop("STOP", termtext.Text(facts.InstallStopped))}
}

func undone(facts Facts) (found []finding.Finding) {
	for _, what := range facts.Undone {
		found = append(found, finding.Finding{Severity: finding.Warning, Label: "UNDONE", Summary: termtext.Text(what) + "; `cleave doctor` says how to mend it"})
	}
	return found
}
