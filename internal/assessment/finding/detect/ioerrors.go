package detect

import "github.com/cleave-cri/cleave/internal/assessment/finding"

// IOErrors is a filesystem that answers with errors, as one does that has shut down.
const IOErrors finding.Kind = "io-errors"

func ioErrors(facts Facts) (found []finding.Finding) {
	for _, d := range facts.Health.Disks {
		if d.IOError == "" {
			continue
		}
		f := facts.Health.broken(d, "I/O ERRORS", "has shut down or failed: "+quote(d.IOError))
		f.Steps = facts.Health.repairSteps(d)
		found = append(found, f)
	}
	return found
}
