package detect

import (
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// Unpullable are unused images that can't be pulled again, on a disk so full that images are deleted soon.
const Unpullable finding.Kind = "unpullable-images"

func unpullable(facts Facts) []finding.Finding {
	images := facts.Unpullable
	if len(images.Names) == 0 || !facts.KubeletFound {
		return nil
	}
	if !images.Filling && !facts.Disks.LosesImagesSoon(images.Device, images.CollectedAtPercent) {
		return nil
	}
	fate := "they are deleted last"
	if !images.Protected {
		fate = "the kubelet may delete them at any time"
	}
	return []finding.Finding{{
		Severity: finding.Warning, Label: "IMAGES", Device: images.Device,
		Summary: "unused, and can't be pulled again: " + termtext.Name(firstFew(images.Names)) + "; " + fate,
	}}
}
