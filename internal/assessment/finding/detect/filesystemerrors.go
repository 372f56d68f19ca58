package detect

import (
	"fmt"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// FilesystemErrors is a filesystem that has recorded errors, and still takes writes.
const FilesystemErrors finding.Kind = "filesystem-errors"

// freshErrors is for how long an error counts as one that may still be going on. The record stays until the filesystem is checked.
const freshErrors = 24 * time.Hour

func filesystemErrors(facts Facts) (found []finding.Finding) {
	for _, d := range facts.Health.Disks {
		if d.Errors == 0 {
			continue
		}
		f := finding.Finding{Severity: finding.Warning, Label: "BROKEN", State: "HAS ERRORS", Device: d.Device}
		f.Summary = fmt.Sprintf("%s has had %s since it was last checked, the newest at %s",
			d.name(), termtext.Count(d.Errors, "filesystem error"), termtext.Clock(d.LastError, facts.Now))
		f.Evidence = said("the kernel", d.KernelLog)
		f.Steps = facts.Health.repairSteps(d)
		if facts.Now.Sub(d.LastError) < freshErrors {
			f.Severity = finding.Error
			f.Headline = "A disk has filesystem errors, so pods may fail to start or write."
		}
		found = append(found, f)
	}
	return found
}
