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
	var names []string
	var steps []finding.Step
	for _, m := range freeze.Suspects {
		names = append(names, termtext.Name(m.Source+" on "+m.Mountpoint))
		steps = append(steps, finding.Step{
			Device: m.Device, Command: "fsfreeze --unfreeze " + shell.Quote(m.Mountpoint), Risk: finding.Ask,
			Text: "thaws it, if it is frozen. If a backup is taking its snapshot just now, wait for that instead",
		})
	}
	f := stop("FROZEN", freeze.Process+" waits for a frozen filesystem: "+strings.Join(names, " or "))
	f.Steps = steps
	if len(freeze.Suspects) == 1 {
		f.Device = freeze.Suspects[0].Device
	}
	return []finding.Finding{f}
}
