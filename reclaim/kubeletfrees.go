package reclaim

import (
	"time"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

const (
	// kubeletDetectsWithin is the kubelet's pause between two searches for new images (IGC-6), and the time for one.
	kubeletDetectsWithin = 5*time.Minute + 10*time.Second
	// kubeletStartsWithin is the time allowed from the start of its process to the first search.
	kubeletStartsWithin = time.Minute
)

// kubeletFrees is what the kubelet gains on a filesystem by deleting images, at most and for sure; some says that it may delete any.
func (r *Reclaimer) kubeletFrees(s kubelet.Settings, p *inventory.Picture, c record.ImageChoice, on fsstats.Filesystem, signal engine.Signal) (most, sure int64, some bool) {
	var maybe, surely []inventory.Key
	for key, image := range c.Known {
		if image.Pinned || c.InUse[key] && c.Kept[key] == "" {
			continue
		}
		stored := inventory.Key{Namespace: r.Namespace, ID: image.ID}
		pulled := p.PulledAt(stored)
		// The kubelet may have known it for longer than cleave has.
		if max(time.Since(image.FirstSeen), time.Since(pulled)) >= c.Policy.MinAge {
			maybe = append(maybe, stored)
		}
		if surelyOldEnough(pulled, s.Started, c.Policy.MinAge) {
			surely = append(surely, stored)
		}
	}
	amount := func(images []inventory.Key) int64 {
		switch freed := p.Freed(images...); {
		case freed.Unknown > 0:
			return garbage.Everything
		case signal.Resource() == engine.Inodes:
			return freed.On(on.Device.String()).Inodes
		default:
			return freed.On(on.Device.String()).Bytes
		}
	}
	return amount(maybe), amount(surely), len(maybe) > 0
}

// surelyOldEnough says whether a kubelet has known an image for minAge. It counts from when it first saw the
// image (IGC-4), and anew after each start (IGC-5).
func surelyOldEnough(pulled, kubeletStarted time.Time, minAge time.Duration) bool {
	switch {
	case pulled.IsZero() || kubeletStarted.IsZero():
		return false
	case pulled.Before(kubeletStarted):
		// It evicts nothing before its first search, so a slow start puts pods at risk for minAge at most: the margin is no longer.
		return time.Since(kubeletStarted)-min(kubeletStartsWithin, minAge) >= minAge
	default:
		return time.Since(pulled)-kubeletDetectsWithin >= minAge
	}
}
