package detect

import (
	"slices"

	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// Held is a pod that cleave keeps from starting.
const Held finding.Kind = "held"

// PullRefused is a pull that cleave has refused or cancelled, because the image does not fit.
const PullRefused finding.Kind = "pull-refused"

func held(facts Facts) (found []finding.Finding) {
	pods := termtext.Count(len(facts.Held), "pod")
	for _, hold := range facts.Held {
		found = append(found, finding.Finding{
			Severity: finding.Warning, Label: "HELD", State: "HOLDS " + pods, Summary: termtext.Name(hold.String()),
			Headline: "cleave holds back " + pods + thoughNotShort,
		})
	}
	return found
}

func pullRefused(facts Facts) (found []finding.Finding) {
	for _, pull := range slices.Backward(facts.RefusedPulls) {
		found = append(found, finding.Finding{
			Severity: finding.Warning, Label: "PULL", Summary: termtext.Clock(pull.At, facts.Now) + " " + pull.Text,
			Headline: "An image does not fit" + thoughNotShort,
		})
	}
	return found
}
