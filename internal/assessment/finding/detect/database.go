package detect

import (
	"slices"

	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// DatabaseDamaged is a database of containerd whose pages are inconsistent, as after a power cut.
const DatabaseDamaged finding.Kind = "database-damaged"

func databaseDamaged(facts Facts) []finding.Finding {
	health := facts.Health
	damage := health.Runtime.Damage
	if damage == nil {
		return nil
	}
	f := stop("DAMAGED", "containerd's database "+termtext.Name(damage.Path)+" is damaged")
	f.Device = damage.Device
	f.Broken = true
	f.Evidence = append([]string{quote(damage.Reason)}, health.symptoms()...)
	f.Steps = []finding.Step{health.Runtime.resetStore(facts.Now)}
	if records := health.Runtime.Records; len(records) > 0 && !slices.Contains(records, damage.Path) {
		f.Steps = []finding.Step{{Risk: finding.Ask, Text: "stop containerd and restore that file from a backup, or drain the node and go back to overlayfs"}}
	}
	return []finding.Finding{f}
}
