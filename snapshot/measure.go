package snapshot

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// usageCalls is how many calls for the usage of a layer run at a time. Calls that are sent
// together share their system calls, which are most of their cost.
const usageCalls = 32

// DeviceOf returns the device, "major:minor", of the filesystem that has a path.
type DeviceOf func(path string) (string, error)

// Measurer measures the parts of a store, each committed layer once unless it may grow.
type Measurer struct {
	conn     grpc.ClientConnInterface
	deviceOf DeviceOf

	// mu serializes measurements.
	mu sync.Mutex
	// usage is the usage of committed layers; guarded by mu.
	usage map[layer]inventory.Figure
}

// layer identifies a snapshot of a namespace.
type layer struct{ namespace, snapshotter, key string }

// NewMeasurer returns a Measurer that has measured nothing.
func NewMeasurer(conn grpc.ClientConnInterface, deviceOf DeviceOf) *Measurer {
	return &Measurer{conn: conn, deviceOf: deviceOf, usage: map[layer]inventory.Figure{}}
}

// ThinPool is the snapshotter that keeps its layers in a thin pool of the device
// mapper. Below its root it has only its database (containerd,
// plugins/snapshots/devmapper). In figures its name stands for the pool's device.
const ThinPool = "devmapper"

// Split is containerd's name for the split snapshotter.
const Split = "cleave"

// builtin are containerd's own snapshotters that keep everything in one place. For
// others only the place of image layers is known.
var builtin = []string{"overlayfs", "native", "btrfs", "erofs", Blockfile, ThinPool}

// ThirdParty says that a snapshotter is neither containerd's nor cleave's. Its name is then the
// operator's choice, and says nothing about the program behind it.
func ThirdParty(snapshotter string) bool {
	return snapshotter != Split && !slices.Contains(builtin, snapshotter)
}

// MayGrow says whether the committed layers of a snapshotter may still grow: a third party's may
// fetch the files of a layer only when they are read, and then keep them.
func MayGrow(snapshotter string) bool { return ThirdParty(snapshotter) }

// disks has the figures for one reading of the store. It implements
// [inventory.Figures].
type disks struct {
	usage map[layer]inventory.Figure
	// roots are the filesystems of snapshotters, by name.
	roots map[string]string
	// blobs and content are the folder and the filesystem of the content store.
	blobs, content string
}

var _ inventory.Figures = disks{}

// ReadPicture reads and measures a store once, for a command.
func ReadPicture(ctx context.Context, conn grpc.ClientConnInterface, deviceOf DeviceOf) (*inventory.Picture, error) {
	read := func(ctx context.Context) (*inventory.Contents, error) { return ReadContents(ctx, conn) }
	return NewMeasurer(conn, deviceOf).picture(ctx, read)
}

// picture makes a picture of the contents that read returns.
func (m *Measurer) picture(ctx context.Context, read func(context.Context) (*inventory.Contents, error)) (*inventory.Picture, error) {
	contents, err := read(ctx)
	if err != nil {
		return nil, err
	}
	figures, problems := m.Measure(ctx, contents)
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("measure the store: %w", err)
	}
	p := inventory.Build(contents, figures)
	p.Unmeasured = problems
	return p, nil
}

// Measure measures the parts of contents. Parts that can't be measured are unknown
// in the result, and problems says why, for example if a snapshotter does not
// answer. Layers of containers are not measured: removing an image does not remove
// them.
func (m *Measurer) Measure(ctx context.Context, c *inventory.Contents) (figures inventory.Figures, problems []error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	d := disks{usage: map[layer]inventory.Figure{}, roots: map[string]string{}}
	for _, sn := range c.Snapshotters {
		if sn.Name == ThinPool {
			d.roots[sn.Name] = ThinPool
			continue
		}
		if sn.Root == "" {
			continue
		}
		// The layers may be mounted below the root.
		device, err := m.firstDevice(filepath.Join(sn.Root, "snapshots"), sn.Root)
		if err != nil {
			if !errors.Is(err, os.ErrNotExist) {
				problems = append(problems, fmt.Errorf("find the filesystem of snapshotter %s: %w", sn.Name, err))
			}
			continue
		}
		d.roots[sn.Name] = device
	}
	if c.ContentRoot != "" {
		d.blobs = filepath.Join(c.ContentRoot, "blobs")
		device, err := m.firstDevice(d.blobs, c.ContentRoot)
		if err != nil {
			problems = append(problems, fmt.Errorf("find the filesystem of the content store: %w", err))
		}
		d.content = device
	}
	problems = append(problems, m.askUsage(ctx, c, d.usage)...)
	m.usage = maps.Clone(d.usage)
	return d, problems
}

// firstDevice returns the filesystem of the first path that exists.
func (m *Measurer) firstDevice(paths ...string) (string, error) {
	var first error
	for _, path := range paths {
		device, err := m.deviceOf(path)
		if err == nil {
			return device, nil
		}
		if first == nil || !errors.Is(err, os.ErrNotExist) {
			first = err
		}
	}
	return "", first
}

// askUsage asks for the usage of layers that are not known yet. For writable
// layers containerd would walk the files (CTD-8), so it asks only for those
// without a container, and each time anew.
func (m *Measurer) askUsage(ctx context.Context, c *inventory.Contents, usage map[layer]inventory.Figure) (problems []error) {
	var mu sync.Mutex
	var g errgroup.Group
	g.SetLimit(usageCalls)
	for n := range c.Namespaces {
		ns := &c.Namespaces[n]
		store := NewStore(m.conn, ns.Name)
		owned := map[layer]bool{}
		for i := range ns.Containers {
			owned[layer{ns.Name, ns.Containers[i].Snapshotter, ns.Containers[i].SnapshotKey}] = true
		}
		for i := range ns.Snapshots {
			sn := &ns.Snapshots[i]
			at := layer{ns.Name, sn.Snapshotter, sn.Key}
			if sn.Kind == inventory.View || owned[at] {
				continue
			}
			if known, ok := m.usage[at]; ok && sn.Kind == inventory.Committed && !MayGrow(sn.Snapshotter) {
				mu.Lock()
				usage[at] = known
				mu.Unlock()
				continue
			}
			g.Go(func() error {
				if ctx.Err() != nil {
					return nil
				}
				u, err := store.Usage(ctx, Layer{Snapshotter: at.snapshotter, Key: at.key})
				mu.Lock()
				defer mu.Unlock()
				switch {
				case errors.Is(err, ErrGone):
				case err != nil:
					problems = append(problems, err)
				default:
					usage[at] = u
				}
				return nil
			})
		}
	}
	if err := g.Wait(); err != nil {
		problems = append(problems, err)
	}
	if err := ctx.Err(); err != nil {
		problems = append(problems, err)
	}
	return problems
}

// Snapshot implements [inventory.Figures].
func (d disks) Snapshot(namespace string, s *inventory.Snapshot) (inventory.Figure, bool) {
	device, ok := d.roots[s.Snapshotter]
	if !ok || (!slices.Contains(builtin, s.Snapshotter) && !ofImage(s)) {
		return inventory.Figure{}, false
	}
	if s.Kind == inventory.View {
		return inventory.Figure{Filesystem: device}, true // an empty folder
	}
	f, ok := d.usage[layer{namespace, s.Snapshotter, s.Key}]
	f.Filesystem = device
	return f, ok
}

// ofImage says whether a snapshot is certainly an unpacked layer: its name is the
// digest of its content. A copy with other file owners, for one, is not (CTD-30).
// The split snapshotter unpacks a layer where it is going to stay.
func ofImage(s *inventory.Snapshot) bool {
	return s.Kind == inventory.Committed && strings.HasPrefix(s.Key, "sha256:") || s.Snapshotter == Split && s.Unpacking()
}

// blockBytes is the unit in which a file's blocks are counted (stat(2)).
const blockBytes = 512

// Blob implements [inventory.Figures].
func (d disks) Blob(b *inventory.Blob) (inventory.Figure, bool) {
	algorithm, hex, ok := strings.Cut(b.Digest, ":")
	if d.content == "" || !ok || strings.ContainsRune(b.Digest, '/') {
		return inventory.Figure{}, false
	}
	bytes, ok := BlocksOf(filepath.Join(d.blobs, algorithm, hex))
	return inventory.Figure{Filesystem: d.content, Bytes: bytes, Inodes: 1}, ok
}

// BlocksOf is the disk usage of a file; false if it does not exist.
func BlocksOf(path string) (int64, bool) {
	info, err := os.Lstat(path)
	if err != nil {
		return 0, false
	}
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return 0, false
	}
	return st.Blocks * blockBytes, true
}

// Ingest implements [inventory.Figures]. Its bytes are those downloaded so far.
func (d disks) Ingest(in *inventory.Ingest) (inventory.Figure, bool) {
	return inventory.Figure{Filesystem: d.content, Bytes: in.OffsetBytes, Inodes: 1}, d.content != ""
}
