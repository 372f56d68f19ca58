package detect

import (
	"strings"

	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// Frozen is a filesystem whose writes wait until it is thawed, as during a snapshot.
const Frozen finding.Kind = "frozen"

func frozen(facts Facts) []finding.Finding {
	freeze := facts.Health.Freeze
	if freeze == nil {
		return nil
	}
	f := stop("FROZEN", freeze.Process+" waits for a frozen filesystem: "+termtext.Name(strings.Join(freeze.Mountpoints, " or ")))
	f.Device = freeze.Device
	for _, mountpoint := range freeze.Mountpoints {
		f.Steps = append(f.Steps, finding.Step{
			Device: freeze.Device, Command: "fsfreeze --unfreeze " + shell.Quote(mountpoint), Risk: finding.Ask,
			Text: "thaws it, if it is frozen. If a backup is taking its snapshot just now, wait for that instead",
		})
	}
	return []finding.Finding{f}
}
