package detect

import (
	"strings"

	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// LayersTruncated are image layers whose files are shorter than in their images, as after a power cut, while pods fail.
const LayersTruncated finding.Kind = "layers-truncated"

func layersTruncated(facts Facts) []finding.Finding {
	health := facts.Health
	truncated := health.Runtime.Truncated
	if truncated == nil {
		return nil
	}
	var names, arguments []string
	for _, image := range truncated.Images {
		names = append(names, termtext.Name(image))
		arguments = append(arguments, shell.Quote(image))
	}
	f := finding.Finding{Severity: finding.Critical, Label: "STOP", State: "DAMAGED"}
	f.Summary = "pods can't start, and the layers of some images are damaged: " + firstFew(names)
	f.Evidence = []string{"shorter than in the image, as after a power cut: " + termtext.Count(truncated.Files, "file") + ", first " + termtext.Name(truncated.First)}
	f.Evidence = append(f.Evidence, health.symptoms()...)
	f.Steps = []finding.Step{{
		Risk: finding.Lossy,
		Text: "delete the pods of these images, and run `crictl rmi " + strings.Join(arguments, " ") + "`; check first that a registry has them",
	}, health.Runtime.lastResort(facts.Now)}
	return []finding.Finding{f}
}
