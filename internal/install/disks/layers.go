package disks

import (
	"context"
	"errors"
	"maps"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/cleave-cri/cleave/internal/install/disks/metadb"
	"github.com/cleave-cri/cleave/snapshot/ondisk"
	"github.com/cleave-cri/cleave/snapshot/split"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
)

// layerKey matches a snapshotter's key for a layer of an image: namespace, number, chain ID.
var layerKey = regexp.MustCompile(`^([^/]+)/[0-9]+/(sha256:[0-9a-f]{64})$`)

// chainOf is the chain ID of an image layer of pods; empty for any other snapshot.
func (l Layout) chainOf(key string, s ondisk.Snapshot) string {
	if m := layerKey.FindStringSubmatch(key); m != nil && m[1] == l.Namespace && s.Committed {
		return m[2]
	}
	return ""
}

// handover is the layers that the snapshotter on the image disk gets from the node's overlayfs.
type handover struct {
	// missing are those that it lacks, parents first, and folders their records in overlayfs.
	missing []split.Layer
	folders map[string]ondisk.Snapshot
	// keys are its keys afterwards, by chain ID.
	keys map[string]string
}

// planHandover compares the node's overlayfs with the database of another snapshotter.
func planHandover(l Layout, database string) (handover, error) {
	from, errFrom := ondisk.Snapshots(filepath.Join(l.Root, overlayFolder, "metadata.db"))
	to, errTo := ondisk.Snapshots(database)
	h := handover{folders: map[string]ondisk.Snapshot{}, keys: map[string]string{}}
	for key, s := range to {
		if chain := l.chainOf(key, s); chain != "" {
			h.keys[chain] = key
		}
	}
	var add func(key string) (name string)
	add = func(key string) string {
		s := from[key]
		chain := l.chainOf(key, s)
		if chain == "" || h.keys[chain] != "" {
			return h.keys[chain]
		}
		layer := split.Layer{Name: key, Files: l.Images.path(stagingFolder, "snapshots", s.ID, "fs"), Bytes: s.Bytes, Inodes: s.Inodes}
		if s.Parent != "" {
			if layer.Parent = add(s.Parent); layer.Parent == "" {
				return ""
			}
		}
		h.missing, h.folders[key], h.keys[chain] = append(h.missing, layer), s, key
		return key
	}
	for _, key := range slices.Sorted(maps.Keys(from)) {
		add(key)
	}
	return h, errors.Join(errFrom, errTo)
}

// staging is the mirror for the layers that a snapshotter's database lacks.
func staging(l Layout, database string) (mirror, error) {
	h, err := planHandover(l, database)
	layers := overlayRule(h.folders)
	return mirror{from: filepath.Join(l.Root, overlayFolder), to: l.Images.path(stagingFolder), rule: func(path string) (treatment, Size) {
		if do, size := layers(path); do != mutable {
			return do, size
		}
		return skipped, Size{}
	}}, err
}

// importLayers gives the split snapshotter the images that overlayfs has unpacked. containerd could not unpack them again if it
// has discarded their compressed layers. overlayfs keeps its own until the install has succeeded.
func (n Node) importLayers(ctx context.Context, s *state) error {
	if !s.Importing {
		return nil
	}
	l := *s.Current
	if err := n.stopSnapshotter(ctx, l); err != nil {
		return err
	}
	database := l.store().Database
	m, err := staging(l, database)
	if err != nil {
		return err
	}
	if err := n.copy(ctx, transfer{mirrors: []mirror{m}, note: l.Images.path(bootName)}, true); err != nil {
		return err
	}
	h, err := planHandover(l, database)
	if err != nil {
		return err
	}
	// The import takes the files out of the copies, which then no longer look like whole ones.
	if err := split.Import(ctx, l.store(), h.missing); err != nil {
		return err
	}
	if err := removeTree(ctx, m.to); err != nil {
		return err
	}
	if err := metadb.Update(l.movedMainDatabase(), func(db metadb.DB) error {
		return db.CopyLayers(l.Namespace, overlay, ctdconfig.Snapshotter, h.keys)
	}); err != nil {
		return err
	}
	s.Importing = false
	return n.save(s)
}

// joinLayers gives the overlayfs of an inherited disk the staged layers, and returns its keys by chain ID.
func (l Layout) joinLayers(ctx context.Context) (map[string]string, error) {
	h, err := planHandover(l, l.movedDatabases()[overlay])
	if err != nil {
		return nil, err
	}
	if err := split.ImportToOverlay(ctx, l.Images.path(overlayFolder), h.missing); err != nil {
		return nil, err
	}
	return h.keys, removeTree(ctx, l.Images.path(stagingFolder))
}
