package sim

import (
	"slices"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
)

// kept are the images that cleave is to keep, by name.
func (n *node) kept() map[string]bool {
	if n.cleave == nil || len(n.world.Cleave.Keep) == 0 {
		return nil
	}
	out := map[string]bool{}
	for _, name := range n.world.Cleave.Keep {
		out[name] = true
	}
	return out
}

// pins are the images that cleave reports to a decider as pinned.
func (n *node) pins(k *decider) map[string]bool {
	if k.whole || n.cleave == nil || len(n.world.Cleave.Keep) == 0 || n.faulty(MissingStats, "") {
		return nil
	}
	seen, pressure := n.summary(n.cleave.decider).Observe(), slices.Contains(k.state.Conditions, engine.DiskPressure)
	if engine.DisksShort(k.config.Thresholds, seen) || pressure && !engine.DisksClear(k.config.Thresholds, seen) {
		return nil
	}
	return n.kept()
}

// spareKept leaves the kept images to [engine.RemainingImages].
func (n *node) spareKept(c *record.ImageChoice) {
	spared := map[string]string{}
	for name := range n.kept() {
		if _, here := c.Known[name]; here && !c.InUse[name] {
			c.InUse[name], spared[name], c.Kept = true, "it is in images.keep", spared
		}
	}
}
