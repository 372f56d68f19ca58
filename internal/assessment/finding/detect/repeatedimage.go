package detect

import (
	"cmp"
	"fmt"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/episode"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// RepeatedImage is an image that the kubelet deletes again and again, so that it has to be pulled anew each time.
const RepeatedImage finding.Kind = "repeated-image"

// repeatedFor is how long after an image's last deletion it is reported.
const repeatedFor = 6 * time.Hour

func repeatedImage(facts Facts) []finding.Finding {
	var images []episode.RepeatedImage
	for _, image := range facts.RepeatedImages {
		if !image.Pinned && facts.Now.Sub(image.Last) <= repeatedFor {
			images = append(images, image)
		}
	}
	if len(images) == 0 {
		return nil
	}
	first := images[0]
	summary := fmt.Sprintf("the kubelet has deleted the image %s (%s to download) %d times in %s: each time it is pulled again",
		termtext.Name(cmp.Or(first.Name, first.ID)), termtext.Bytes(clamp.Uint64(first.Bytes)), first.Times, termtext.Roughly(first.Last.Sub(first.First).Seconds()))
	if others := len(images) - 1; others > 0 {
		summary += "; likewise " + termtext.Count(others, "other image")
	}
	return []finding.Finding{{Severity: finding.Warning, Label: "IMAGES", Summary: summary, Steps: keepImage(first, facts.Health.Runtime)}}
}

// keepImage returns the steps that keep an image on the node.
func keepImage(image episode.RepeatedImage, runtime Runtime) []finding.Step {
	lasting := func(text string) finding.Step {
		return finding.Step{Text: "lasting: " + text, Risk: finding.Ask, Lasting: true}
	}
	if image.InShortage { // so the kubelet would evict pods in its place
		return []finding.Step{lasting("give the images a larger disk, or free some of theirs: with that image it is short, so pinning the image would have pods evicted")}
	}
	settings := lasting("to keep unused images longer, raise the kubelet's imageGCHighThresholdPercent or imageMaximumGCAge, or give them a larger disk")
	if runtime.Unit != "containerd" { // another ctr may lead to another runtime
		return []finding.Step{settings}
	}
	const pinned = "io.cri-containerd.pinned=pinned"
	if !image.Present {
		return []finding.Step{settings, lasting("or pin the image after its next pull, with `ctr -n k8s.io images label NAME " + pinned + "`")}
	}
	pin := finding.Step{
		Command: "ctr -n k8s.io images label " + shell.Quote(image.ID) + " " + pinned, Risk: finding.Ask,
		Text: "pins the image: the kubelet keeps it from then on, also when the disk is short",
	}
	return []finding.Step{pin, settings}
}
