package node

import (
	"path/filepath"
	"slices"
	"sync"

	"github.com/cleave-cri/cleave/fsstats"
)

// mountsLayer says that a mountpoint is that of one writable layer: a snapshotter may bind each layer's folder from another
// disk. The upper folder and overlayfs's work folder have to share a mount, so it is usually their parent.
func mountsLayer(mountpoint, upper string) bool {
	return mountpoint == upper || mountpoint == filepath.Dir(upper)
}

// lastingMountpoints returns a function that names a layer's filesystem by a mountpoint that outlasts the layer, if it has one.
func (c *layerCache) lastingMountpoints() func(fs fsstats.Filesystem, upper string) string {
	table := sync.OnceValue(func() (t fsstats.MountTable) {
		_ = c.filesystems.Mounts(0, func(m fsstats.Mount) { //nolint:errcheck // then the layer's own stands for it
			if m.Type != "overlay" && len(t) < mostMounts {
				t = append(t, cloned(m))
			}
		})
		return t
	})
	return func(fs fsstats.Filesystem, upper string) string {
		if mountsLayer(fs.Mountpoint, upper) {
			if source := table().PathOf(table().Locate(upper)); source != "" {
				return table().Of(source).Mountpoint
			}
		}
		return fs.Mountpoint
	}
}

// ownLayers adds the writable layers that lie outside of the owned folders, so that their files don't count a second time as
// written to the host.
func (h *Host) ownLayers(layers []surveyed) {
	for i := range layers {
		upper := layers[i].folders.Upper
		if upper == "" {
			continue
		}
		spot := h.Mounts.Locate(upper)
		if slices.ContainsFunc(h.owned, spot.Within) {
			continue
		}
		if all := filepath.Dir(filepath.Dir(spot.Path)); filepath.Base(all) == snapshotsFolder {
			spot.Path = all // the next ones will be there, too
		}
		h.owned = append(h.owned, spot)
	}
}
