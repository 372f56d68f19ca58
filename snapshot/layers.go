package snapshot

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// Class is the purpose of a snapshot.
type Class string

// The classes of snapshots.
const (
	// Image is a committed layer. It is read-only and shared.
	Image Class = "image"
	// Extraction is a layer that is being unpacked.
	Extraction Class = "extraction"
	// Container is the writable layer of a container.
	Container Class = "container"
	// Sandbox is the writable layer of a pod's sandbox.
	Sandbox Class = "sandbox"
	// View is a read-only view of layers. It has no files of its own.
	View Class = "view"
	// Other is every other writable snapshot: image volumes, snapshots made by hand, left-overs.
	Other Class = "other"
)

// Layer is one snapshot.
type Layer struct {
	// Namespace is empty for the store's own one. In others only images, views and
	// layers that are being unpacked have their class; the rest is [Other].
	Namespace   string
	Snapshotter string
	Key         string
	Class       Class
	// ContainerID is set for Container and Sandbox.
	ContainerID string
	CreatedAt   time.Time
}

// Unpacked says that a committed layer is from an image, since its key is a digest. Builders
// commit writable snapshots under other keys.
func (l Layer) Unpacked() bool {
	hex, ok := strings.CutPrefix(l.Key, "sha256:")
	return ok && len(hex) == 2*sha256.Size
}

// Snapshotter is a snapshot plugin of containerd.
type Snapshotter = inventory.Snapshotter

// Inventory is the content of the store at one moment. Its parts are read one
// after the other, so a snapshot that is created or removed meanwhile may be
// missing or be of class [Other].
type Inventory struct {
	// Snapshotters are the snapshotters that containerd could start, by name.
	Snapshotters []Snapshotter
	// Unread names the snapshotters whose layers could not be listed: their present content is
	// unknown.
	Unread []string
	// ContentRoot is the content store's folder, with compressed layers and
	// unfinished downloads. Empty if containerd does not report it.
	ContentRoot string
	// Layers are in the order of snapshotter and key.
	Layers []Layer
	// Support says how much else the runtime shows. [Store.Inventory] does not find that out; a [Follower] does.
	Support Support
}

type onceInventory struct {
	sync.Once
	inventory Inventory
	err       error
}

// ReadOnce returns a Store that reads its inventory once and then returns the
// same one, for a command that evaluates it several times.
func (s *Store) ReadOnce() *Store {
	return &Store{conn: s.conn, namespace: s.namespace, once: &onceInventory{}}
}

// ErrUnread says that some snapshotters could not be read; the others were.
var ErrUnread = errors.New("a snapshotter can't be read")

// Inventory lists the snapshots of the namespace, and those that other users of
// containerd have in theirs: they are on the same disks. Where only some snapshotters
// fail, for instance one whose process is down, it returns what the others hold
// together with an error that wraps [ErrUnread]; after any other error the
// Inventory is empty.
func (s *Store) Inventory(ctx context.Context) (Inventory, error) {
	if s.once == nil {
		return s.readInventory(ctx, s.list, s.allContainers)
	}
	s.once.Do(func() { s.once.inventory, s.once.err = s.readInventory(ctx, s.list, s.allContainers) })
	return s.once.inventory, s.once.err
}

// listFunc lists the snapshots of a snapshotter in a namespace.
type listFunc func(ctx context.Context, at place) ([]inventory.Snapshot, error)

func (s *Store) list(ctx context.Context, at place) ([]inventory.Snapshot, error) {
	return NewStore(s.conn, at.namespace).snapshots(ctx, at.snapshotter)
}

// containersFunc lists the containers of the store's namespace.
type containersFunc func(ctx context.Context) ([]inventory.Container, error)

func (s *Store) allContainers(ctx context.Context) ([]inventory.Container, error) {
	return s.containers(ctx)
}

func (s *Store) readInventory(ctx context.Context, list listFunc, listContainers containersFunc) (inv Inventory, err error) {
	if inv.Snapshotters, inv.ContentRoot, err = s.plugins(ctx); err != nil {
		return Inventory{}, err
	}
	containers, err := listContainers(ctx)
	if err != nil {
		return Inventory{}, err
	}
	type rootfs struct{ snapshotter, key string }
	owners := make(map[rootfs]*inventory.Container, len(containers))
	for i := range containers {
		owners[rootfs{containers[i].Snapshotter, containers[i].SnapshotKey}] = &containers[i]
	}
	var errs []error
	for _, sn := range inv.Snapshotters {
		snapshots, err := list(ctx, place{s.namespace, sn.Name})
		if ctx.Err() != nil {
			return Inventory{}, fmt.Errorf("list snapshots of %s: %w", sn.Name, ctx.Err())
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%w: %w", ErrUnread, err))
			inv.Unread = append(inv.Unread, sn.Name)
			continue
		}
		for i := range snapshots {
			inv.Layers = append(inv.Layers, LayerOf(&snapshots[i], owners[rootfs{sn.Name, snapshots[i].Key}]))
		}
	}
	inv.Layers = append(inv.Layers, s.foreign(ctx, inv, list)...)
	slices.SortFunc(inv.Layers, func(a, b Layer) int {
		return cmp.Or(cmp.Compare(a.Snapshotter, b.Snapshotter), cmp.Compare(a.Key, b.Key), cmp.Compare(a.Namespace, b.Namespace))
	})
	return inv, errors.Join(errs...)
}

// foreign lists the snapshots of the other namespaces, of snapshotters that answer.
// What can't be read is left out: its bytes are then on a disk without an owner.
func (s *Store) foreign(ctx context.Context, inv Inventory, list listFunc) (out []Layer) {
	names, err := s.namespaces(ctx)
	if err != nil {
		return nil
	}
	for _, name := range names {
		if name == s.namespace {
			continue
		}
		for _, sn := range inv.Snapshotters {
			if slices.Contains(inv.Unread, sn.Name) {
				continue
			}
			snapshots, err := list(ctx, place{name, sn.Name})
			if err != nil {
				continue
			}
			for i := range snapshots {
				l := LayerOf(&snapshots[i], nil)
				l.Namespace = name
				out = append(out, l)
			}
		}
	}
	return out
}

// LayerOf is a snapshot as a layer. owner is the container that runs on it, nil if
// there is none.
func LayerOf(sn *inventory.Snapshot, owner *inventory.Container) Layer {
	l := Layer{Snapshotter: sn.Snapshotter, Key: sn.Key, Class: classOf(sn, owner), CreatedAt: sn.CreatedAt}
	if l.Class == Container || l.Class == Sandbox {
		l.ContainerID = owner.ID
	}
	return l
}

// classOf decides by the snapshot's kind, its owner, and the form of its key,
// never by labels: pods and images can set those (CTD-25).
func classOf(sn *inventory.Snapshot, owner *inventory.Container) Class {
	switch {
	case sn.Kind == inventory.Committed:
		return Image
	case sn.Kind == inventory.View && owner == nil:
		return View
	case owner != nil && owner.Labels[inventory.LabelKind] == inventory.KindSandbox:
		return Sandbox
	case owner != nil:
		return Container
	case sn.Unpacking():
		return Extraction
	default:
		return Other
	}
}
