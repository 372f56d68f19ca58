package detect

import (
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/assessment/podstart"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// SandboxImage is the image of all sandboxes, when it is not on the node and can't be pulled.
const SandboxImage finding.Kind = "sandbox-image"

func sandboxImage(facts Facts) []finding.Finding {
	waits := facts.Health.waitingFor(podstart.SandboxImage)
	if len(waits) == 0 {
		return nil
	}
	f := stop("NO SANDBOX IMAGE", "the sandbox image is missing, and can't be pulled")
	f.Evidence = said(termtext.Name(waits[0].Pod), waits[0].Error)
	f.Steps = []finding.Step{{
		Risk: finding.Ask,
		Text: "import it with `ctr -n k8s.io images import`, or pull it with credentials, which containerd lacks for this image; then pin it",
	}}
	return []finding.Finding{f}
}
