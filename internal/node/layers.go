package node

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/node/owners"
	"github.com/cleave-cri/cleave/snapshot"
)

// layerID identifies a snapshot during its life.
type layerID struct {
	namespace, snapshotter, key string
	created                     time.Time
}

func layerIDOf(l snapshot.Layer) layerID {
	return layerID{l.Namespace, l.Snapshotter, l.Key, l.CreatedAt}
}

func (id layerID) compare(other layerID) int {
	return cmp.Or(cmp.Compare(id.snapshotter, other.snapshotter), cmp.Compare(id.key, other.key), cmp.Compare(id.namespace, other.namespace), id.created.Compare(other.created))
}

// layerState is what is remembered of a snapshot between two passes.
type layerState struct {
	layer snapshot.Layer
	// reading is the last reading of the store that had it.
	reading uint64
	// asked says that its folders were requested and returned.
	asked   bool
	folders snapshot.Folders
	// filesystem is the layer's filesystem, nil while unknown.
	filesystem *fsstats.Filesystem
}

// snapshot identifies a layer for the index. Its folder is empty where the figure is not
// measured by a walk: containerd reports it for a committed layer, the owner of the
// files for others.
func (l *layerState) snapshot(reported bool) owners.Snapshot {
	s := owners.Snapshot{Kind: kindOf(l.layer.Class), ID: l.layer.ContainerID}
	if s.ID == "" {
		s.ID = path.Join(l.layer.Namespace, l.layer.Snapshotter) + "/" + l.layer.Key
	}
	if !reported {
		s.Folder = l.folders.Upper
	}
	return s
}

func kindOf(c snapshot.Class) index.Kind {
	switch c {
	case snapshot.Image:
		return owners.Image
	case snapshot.Extraction:
		return owners.Unpacking
	case snapshot.Container:
		return owners.Container
	case snapshot.Sandbox:
		return owners.Sandbox
	case snapshot.View, snapshot.Other:
	}
	return owners.Other
}

// place is a path and its filesystem.
type place struct {
	path       string
	filesystem fsstats.Filesystem
}

// layerCache remembers the runtime's snapshots and their places between two passes. One
// goroutine uses it.
type layerCache struct {
	store       store
	filesystems filesystems
	log         *zap.Logger
	// splitRoots are the roots of the split snapshotter, which measures its layers itself: for
	// images, and for all else.
	splitRoots []string
	// walksSplit, unless nil, says that containerd can't be asked for those figures now.
	walksSplit func() bool
	// at reports what is being looked at, for the status while a pass is slow.
	at func(what string)

	layers map[layerID]*layerState
	// reading counts the readings of the store.
	reading uint64
	// order are the same layers, sorted; nil after a change.
	order []*layerState
	// These are of the last read of the store; readAt is zero before that.
	snapshotters []snapshot.Snapshotter
	contentRoot  string
	support      snapshot.Support
	readAt       time.Time
	// mounts are those of the last survey.
	mounts fsstats.MountTable
	// committed is the place of each snapshotter's committed layers, by name.
	committed map[string]place
	// caches are the folders with the files of layers that were read, by snapshotter.
	caches map[string]string
	// pool stands for the thin pool with devmapper's layers, nil without one.
	pool *fsstats.Filesystem
}

// refresh reads the store and locates everything in it. It returns the errors; where
// there were some, the previous knowledge stays.
func (c *layerCache) refresh(ctx context.Context, now time.Time) []error {
	problems := c.readStore(ctx, now)
	c.findCommitted()
	c.findCaches()
	c.findUppers()
	c.findThinPool(now)
	return problems
}

// reported says that this process does not walk a layer: it is committed, its path is
// unknown, or its snapshotter measures it.
func (c *layerCache) reported(l *layerState) bool {
	return l.layer.Class == snapshot.Image || l.folders.Upper == "" || (c.walksSplit == nil || !c.walksSplit()) &&
		slices.ContainsFunc(c.splitRoots, func(root string) bool { return fsstats.Within(l.folders.Upper, root) })
}

// split says that a layer belongs to the split snapshotter.
func (c *layerCache) split(l *layerState) bool {
	return slices.ContainsFunc(c.splitRoots, func(root string) bool {
		return l.folders.Upper != "" && fsstats.Within(l.folders.Upper, root) || fsstats.Within(c.committed[l.layer.Snapshotter].path, root)
	})
}

func (c *layerCache) readStore(ctx context.Context, now time.Time) []error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	c.at("the runtime's store")
	inv, err := c.store.Inventory(ctx)
	if err != nil && !errors.Is(err, snapshot.ErrUnread) {
		return []error{err}
	}
	var problems []error
	if err != nil {
		problems = append(problems, err)
	}
	c.snapshotters, c.contentRoot, c.support, c.readAt = inv.Snapshotters, inv.ContentRoot, inv.Support, now
	return append(problems, c.follow(ctx, inv)...)
}

// follow updates the remembered layers from the store: it forgets removed ones and finds
// the folders of new ones. Layers of a snapshotter that could not be read are kept.
func (c *layerCache) follow(ctx context.Context, inv snapshot.Inventory) (problems []error) {
	c.reading++
	for _, l := range inv.Layers {
		id := layerIDOf(l)
		state := c.layers[id]
		if state == nil {
			state = &layerState{}
			c.layers[id], c.order = state, nil
		}
		state.layer, state.reading = l, c.reading // a snapshot's owner may be created after it
		if l.Class == snapshot.Image || l.Class == snapshot.View || state.asked || unsafeToAsk(l) {
			continue
		}
		folders, err := c.store.Folders(ctx, l)
		switch {
		case err == nil:
			state.asked, state.folders = true, folders
		case errors.Is(err, snapshot.ErrGone): // the next pass forgets it
			c.log.Debug("a snapshot was removed since it was listed", zap.String("key", l.Key))
		default:
			problems = append(problems, err)
		}
	}
	for id, state := range c.layers {
		if state.reading != c.reading && !slices.Contains(inv.Unread, id.snapshotter) {
			delete(c.layers, id)
			c.order = nil
		}
	}
	return problems
}

// unsafeToAsk says that asking for a layer's folders can hang its snapshotter. fuse-overlayfs hangs if the
// layer is committed at that moment (CTD-146), which does not happen to the layers of containers. Only
// that very question would tell it from the other third-party snapshotters.
func unsafeToAsk(l snapshot.Layer) bool {
	return snapshot.ThirdParty(l.Snapshotter) && !ofContainer(l)
}

// sorted returns the layers in the order of snapshotter and key, so that each pass has
// the same result.
func (c *layerCache) sorted() []*layerState {
	if c.order == nil {
		c.order = slices.SortedFunc(maps.Values(c.layers), func(x, y *layerState) int { return layerIDOf(x.layer).compare(layerIDOf(y.layer)) })
	}
	return c.order
}

// snapshotsFolder is where containerd's own snapshotters and cleave's keep their
// layers below their root (CTD-21). It may be a mount of another disk.
const snapshotsFolder = "snapshots"

// findCommitted locates each snapshotter's committed layers: at a container's topmost
// lower layer; without a container, in the snapshots folder below the snapshotter's
// root, or else in that root. All committed layers of one snapshotter count as being in
// one place, except those that the split snapshotter did not get from an image.
func (c *layerCache) findCommitted() {
	committed := map[string]place{}
	lowers := c.lowers()
	for _, sn := range c.snapshotters {
		var named []place
		if sn.Root != "" {
			for _, folder := range []string{filepath.Join(sn.Root, snapshotsFolder), sn.Root} {
				if fs, err := c.filesystemOf(folder); err == nil {
					named = append(named, place{folder, fs})
				}
			}
		}
		if lower, ok := lowers[sn.Name]; ok {
			// A layer's own folder is removed with it; name one that stays.
			stable := place{lower.filesystem.Mountpoint, lower.filesystem}
			for _, n := range slices.Backward(named) {
				if n.filesystem.Device == lower.filesystem.Device {
					stable = n
				}
			}
			committed[sn.Name] = stable
		} else if len(named) > 0 {
			committed[sn.Name] = named[0]
		}
	}
	c.committed = committed
	on := map[string]*fsstats.Filesystem{}
	for name, where := range committed {
		on[name] = &where.filesystem
	}
	beside := sync.OnceValue(func() *fsstats.Filesystem {
		if fs, err := c.filesystemOf(c.splitRoots[1]); err == nil {
			return &fs
		}
		return nil
	})
	for _, state := range c.layers {
		switch {
		case state.layer.Class != snapshot.Image:
		case !state.layer.Unpacked() && c.split(state): // it stays where it was written
			state.filesystem = beside()
		default:
			state.filesystem = on[state.layer.Snapshotter]
		}
	}
}

// lowers returns, by snapshotter, a committed layer that a container uses: the first one
// that is accessible. After one that does not answer, the snapshotter's others are not
// tried: each would run into the timeout.
func (c *layerCache) lowers() map[string]place {
	out, hangs := map[string]place{}, map[string]bool{}
	for _, state := range c.sorted() {
		sn := state.layer.Snapshotter
		if _, have := out[sn]; have || hangs[sn] || state.folders.Lower == "" || !ofContainer(state.layer) {
			continue
		}
		fs, err := c.filesystemOf(state.folders.Lower)
		switch {
		case err == nil && strings.HasPrefix(fs.Type, "fuse"): // layers that are fetched when read; their files are elsewhere
		case err == nil:
			out[sn] = place{state.folders.Lower, fs}
		case errors.Is(err, fsstats.ErrNoAnswer):
			hangs[sn] = true
		}
	}
	return out
}

func ofContainer(l snapshot.Layer) bool {
	return l.Class == snapshot.Container || l.Class == snapshot.Sandbox
}

func (c *layerCache) filesystemOf(path string) (fsstats.Filesystem, error) {
	c.at("the filesystem of " + path)
	return c.filesystems.FilesystemOf(path)
}

// findUppers finds the filesystem of each writable layer, as far as it answers. One
// without a path is where its snapshotter's committed layers are. After
// one lookup hangs, the other layers last seen on the same filesystem are not tried and
// keep their place: each would run into the timeout, and block a thread for as long as
// the disk hangs. Layers that were never seen are skipped for the whole snapshotter.
func (c *layerCache) findUppers() {
	hangs, confirmed := map[string]bool{}, map[string]*fsstats.Filesystem{}
	lasting := c.lastingMountpoints()
	for _, state := range c.sorted() { // in a stable order
		if state.layer.Class == snapshot.Image {
			continue
		}
		where := "snapshotter " + state.layer.Snapshotter
		if state.filesystem != nil {
			where = state.filesystem.ID()
		}
		upper := cmp.Or(state.folders.Upper, state.folders.Image)
		if upper == "" && (state.asked || unsafeToAsk(state.layer)) {
			// Only its snapshotter knows where the layer is, for instance on a device or in a subvolume.
			if where, ok := c.committed[state.layer.Snapshotter]; ok {
				state.filesystem = &where.filesystem
			}
		}
		if upper == "" || hangs[where] {
			continue
		}
		// Layers that were together on one mount move together, so one lookup serves them all.
		together := state.layer.Snapshotter + " " + where + " " + c.mounts.Of(upper).Mountpoint
		if fs := confirmed[together]; fs != nil {
			state.filesystem = fs
			continue
		}
		fs, err := c.filesystemOf(upper)
		switch {
		case err == nil:
			fs.Mountpoint = lasting(fs, upper)
			if state.filesystem = &fs; fs.ID() == where {
				confirmed[together] = &fs
			}
		case errors.Is(err, fsstats.ErrNoAnswer):
			hangs[where] = true
		}
	}
}

// lazyCaches are the folders below their roots in which the snapshotters stargz and soci
// keep what they have fetched (service/service.go: fsRoot, in both). They don't count it as
// usage of any layer; nydus does.
var lazyCaches = []string{"stargz", "soci"}

func (c *layerCache) findCaches() {
	c.caches = map[string]string{}
	for _, sn := range c.snapshotters {
		if sn.Root == "" || !snapshot.MayGrow(sn.Name) {
			continue
		}
		for _, name := range lazyCaches {
			folder := filepath.Join(sn.Root, name)
			if _, err := c.filesystemOf(folder); err == nil {
				c.caches[sn.Name] = folder
			}
		}
	}
}

// findThinPool puts the layers of a thin pool on a filesystem of their own, which has no
// size: they are on none of the node's, and must not count for the disk of their
// snapshotter's root.
func (c *layerCache) findThinPool(now time.Time) {
	i := slices.IndexFunc(c.snapshotters, func(sn snapshot.Snapshotter) bool { return sn.Name == snapshot.ThinPool })
	if i < 0 {
		c.pool = nil
		return
	}
	c.pool = &fsstats.Filesystem{Type: snapshot.ThinPool, Mountpoint: c.snapshotters[i].Root, MeasuredAt: now}
	for _, state := range c.layers {
		if state.layer.Snapshotter == snapshot.ThinPool {
			state.filesystem = c.pool
		}
	}
}

// poolOf is the thin pool if the runtime's default snapshotter uses it, else nil. named is
// the runtime's path for that snapshotter.
func (c *layerCache) poolOf(named string) *fsstats.Filesystem {
	if i := c.snapshotterOf(named); i < 0 || c.snapshotters[i].Name != snapshot.ThinPool {
		return nil
	}
	return c.pool
}

// snapshotterOf is the index of the snapshotter that the runtime means with a path, or -1.
func (c *layerCache) snapshotterOf(named string) int {
	return slices.IndexFunc(c.snapshotters, func(sn snapshot.Snapshotter) bool {
		return sn.Root == named || strings.HasSuffix(path.Base(named), "."+sn.Name)
	})
}

// imagePath returns the best path to name the filesystem of image layers. named is the
// runtime's path for its default snapshotter: it is kept if it is right, and replaced if
// it does not exist (CTD-4) or the layers are on another filesystem.
func (c *layerCache) imagePath(named string) string {
	i := c.snapshotterOf(named)
	if i < 0 {
		return named
	}
	where, ok := c.committed[c.snapshotters[i].Name]
	if !ok {
		return named
	}
	fsNamed, err := c.filesystemOf(named)
	if errors.Is(err, fs.ErrNotExist) || (err == nil && fsNamed.Device != where.filesystem.Device) {
		return where.path
	}
	return named
}

// leftBehind reports whether a writable layer is only linked into its snapshotter's folder, as after a move to another disk.
// New layers don't go where it is. onItsMount caches whether such a folder is where the mount table has it.
func (c *layerCache) leftBehind(l *layerState, onItsMount map[string]bool) bool {
	on := c.mounts.Of(l.folders.Upper)
	if on.Mountpoint == "" || on.Device == l.filesystem.Device {
		return false
	}
	folder := filepath.Dir(filepath.Dir(l.folders.Upper))
	if _, asked := onItsMount[folder]; !asked {
		fs, err := c.filesystemOf(folder)
		onItsMount[folder] = err == nil && fs.Device == on.Device
	}
	return onItsMount[folder]
}

// containerPath is a path on the filesystem that new writable layers go to, by most of those that the
// runtime's default snapshotter has; empty if it has none. If that is also the filesystem of images, it
// is their path. named is the runtime's path for that snapshotter.
func (c *layerCache) containerPath(imagePath, named string) string {
	usual := c.snapshotterOf(named)
	counts := map[fsstats.Device]int{}
	places, holders := map[fsstats.Device]string{}, map[string]bool{}
	for _, l := range c.layers {
		if l.filesystem == nil || l.layer.Snapshotter == snapshot.ThinPool || !ofContainer(l.layer) || usual >= 0 && l.layer.Snapshotter != c.snapshotters[usual].Name {
			continue
		}
		if c.leftBehind(l, holders) {
			continue
		}
		device, mountpoint := l.filesystem.Device, l.filesystem.Mountpoint
		counts[device]++
		if known, ok := places[device]; !ok || mountpoint < known {
			places[device] = mountpoint
		}
	}
	if len(counts) == 0 {
		return ""
	}
	best := slices.MinFunc(slices.Collect(maps.Keys(counts)), func(x, y fsstats.Device) int {
		return cmp.Or(cmp.Compare(counts[y], counts[x]), cmp.Compare(places[x], places[y]))
	})
	if image, err := c.filesystemOf(imagePath); err == nil && image.Device == best {
		return imagePath
	}
	return places[best]
}
