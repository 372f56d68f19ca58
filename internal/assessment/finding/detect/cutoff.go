package detect

import "github.com/cleave-cri/cleave/internal/assessment/finding"

// CutOff is a kubelet that can't reach the API server, and so learns of no new pod.
const CutOff finding.Kind = "cut-off"

func cutOff(facts Facts) []finding.Finding {
	message := facts.Health.APIServerError
	if message == "" {
		return nil
	}
	if len(facts.Disks.Short()) > 0 { // the API server may run here, and lack space
		return []finding.Finding{{Severity: finding.Error, Label: "NODE", Summary: "the kubelet can't reach the API server: " + quote(message)}}
	}
	return []finding.Finding{stop("CUT OFF", "the kubelet can't reach the API server, which is no matter of this node's storage: "+quote(message))}
}
