package detect

import (
	"fmt"

	"github.com/cleave-cri/cleave/internal/assessment/enospc"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// KernelLimit is a limit of the kernel that is used up, or nearly.
const KernelLimit finding.Kind = "kernel-limit"

func kernelLimit(facts Facts) (found []finding.Finding) {
	for _, limit := range facts.KernelLimits {
		f := finding.Finding{Severity: finding.Warning, Label: "KERNEL", Summary: limitText(limit)}
		if limit.UsedUp() {
			f.Severity = finding.Error
			f.State = "FAILING"
			f.Headline = "The " + string(limit.Resource) + " are used up" + thoughNotShort
		}
		f.Steps = []finding.Step{{
			Command: "sysctl -w " + shell.Quote(fmt.Sprintf("%s=%d", limit.Sysctl, 2*max(limit.Max, limit.Used))), Risk: finding.Safe,
			Text: "doubles the limit until the next boot; a file in /etc/sysctl.d keeps it",
		}}
		found = append(found, f)
	}
	return found
}

func limitText(limit enospc.Limit) string {
	text := fmt.Sprintf("%d of %d %s are in use", limit.Used, limit.Max, limit.Resource)
	if limit.User != nil {
		text += fmt.Sprintf(" by user %d", *limit.User)
	}
	text += " (" + limit.Sysctl + ")"
	if limit.Holder != "" && limit.Held > 1 {
		text += fmt.Sprintf("; %s has %d", limit.Holder, limit.Held)
	}
	return termtext.Name(text)
}
