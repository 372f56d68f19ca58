package detect

import "github.com/cleave-cri/cleave/internal/assessment/finding"

// NearLimit is a pod that is near a limit of its own, above which the kubelet evicts it.
const NearLimit finding.Kind = "near-limit"

func nearLimit(facts Facts) (found []finding.Finding) {
	for _, near := range facts.NearLimits {
		found = append(found, finding.Finding{Severity: finding.Info, Label: "LIMIT", Summary: near.String()})
	}
	return found
}
