package config

import (
	"regexp"

	"github.com/cleave-cri/cleave/config/strict"
)

// Images are options for images (docs/options.md).
type Images struct {
	// Keep are patterns for names of images that are deleted last, and by the kubelet only for an
	// eviction threshold. A star stands for any text. Default: none.
	Keep []string
}

var imagePattern = regexp.MustCompile(`^[-A-Za-z0-9._/:@*]+$`)

// optionFaults are the faults of the options of docs/options.md.
func (c Config) optionFaults() (out Faults) {
	for _, pattern := range c.Images.Keep {
		if !imagePattern.MatchString(pattern) {
			out = append(out, Fault{Key: "images.keep", Message: strict.Shown(pattern) + " matches no image: use letters, digits, - . _ / : @, and * for any text"})
		}
	}
	return out
}
