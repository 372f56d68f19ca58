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
	// RoomBeforePull asks the registry for a pull's size, so that room is made, or the pull refused,
	// before it begins. It needs Reclaim.Enabled. Default: false.
	RoomBeforePull bool
}

var imagePattern = regexp.MustCompile(`^[-A-Za-z0-9._/:@*]+$`)

// optionFaults are the faults of the options of docs/options.md.
func (c Config) optionFaults() (out Faults) {
	for _, pattern := range c.Images.Keep {
		if !imagePattern.MatchString(pattern) {
			out = append(out, Fault{Key: "images.keep", Message: strict.Shown(pattern) + " matches no image: use letters, digits, - . _ / : @, and * for any text"})
		}
	}
	deletes := func(key string, on bool) {
		if on && !c.Reclaim.Enabled {
			out = append(out, Fault{Key: key, Message: "deletes data: also set reclaim.enabled", Other: "reclaim.enabled"})
		}
	}
	deletes("images.roomBeforePull", c.Images.RoomBeforePull)
	deletes("reclaim.leftovers", c.Reclaim.Leftovers)
	deletes("reclaim.hostFiles", len(c.Reclaim.HostFiles) > 0)
	return append(out, c.hostFileFaults()...)
}
