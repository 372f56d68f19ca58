// Package snapshot is what cleave asks of containerd's store, through its API. A
// [Store] asks about one namespace, a [Reader] reads the whole content and follows
// its events, and a [Cache] keeps a recent picture of it, with the usage of each
// part. It changes nothing there, except by [Store.Poke], [Store.Collect],
// [Store.AnnounceImages], [Store.DiscardPull], [Store.RemoveImage], [Store.PlanDrop] and the deletions of orphans.
//
// It knows containerd, not the CRI and not the layout of the node; internal/node combines these.
package snapshot

import (
	"context"
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"

	containersapi "github.com/containerd/containerd/api/services/containers/v1"
	snapshotsapi "github.com/containerd/containerd/api/services/snapshots/v1"
	versionapi "github.com/containerd/containerd/api/services/version/v1"
	"github.com/containerd/containerd/api/types"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// Store asks about one namespace of a containerd.
type Store struct {
	conn      grpc.ClientConnInterface
	namespace string
	// once, if not nil, stores the first result of Inventory.
	once *onceInventory
}

// NewStore returns a Store on a connection to containerd's socket. The CRI uses the namespace
// "k8s.io".
func NewStore(conn grpc.ClientConnInterface, namespace string) *Store {
	return &Store{conn: conn, namespace: namespace}
}

// namespaceHeader is the header with a call's namespace (containerd, pkg/namespaces: GRPCHeader).
const namespaceHeader = "containerd-namespace"

func (s *Store) in(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, namespaceHeader, s.namespace)
}

// of is the Store for a layer's namespace.
func (s *Store) of(l Layer) *Store {
	if l.Namespace == "" {
		return s
	}
	return NewStore(s.conn, l.Namespace)
}

// Version returns containerd's version as it reports it, such as "v2.4.2".
func (s *Store) Version(ctx context.Context) (string, error) {
	v, err := versionapi.NewVersionClient(s.conn).Version(ctx, &emptypb.Empty{})
	if err != nil {
		return "", fmt.Errorf("ask containerd for its version: %w", err)
	}
	return v.GetVersion(), nil
}

// ErrGone says that a snapshot is no longer there: it was removed after it was
// listed.
var ErrGone = errors.New("the snapshot is gone")

// goneIfSaid wraps a containerd error with that meaning in [ErrGone].
func goneIfSaid(err error) error {
	if status.Code(err) == codes.NotFound {
		return fmt.Errorf("%w: %w", ErrGone, err)
	}
	return err
}

// Folders are the folders that a snapshot uses.
type Folders struct {
	// Upper has the snapshot's own files. It is empty if there is no such
	// folder: for a view, or a snapshotter that uses block devices.
	Upper string
	// Image is the file of a filesystem that is mounted as the writable layer. It is
	// set for snapshotters with such files, such as blockfile.
	Image string
	// Lower is the folder of the committed layer directly below, empty if there
	// is none or the snapshotter does not report it.
	Lower string
}

// Folders asks for the folders of a snapshot. It does not work for committed layers, which can't be
// mounted.
func (s *Store) Folders(ctx context.Context, l Layer) (Folders, error) {
	m, err := snapshotsapi.NewSnapshotsClient(s.conn).Mounts(s.of(l).in(ctx), &snapshotsapi.MountsRequest{Snapshotter: l.Snapshotter, Key: l.Key})
	if err != nil {
		return Folders{}, fmt.Errorf("ask for the mounts of snapshot %q of %s: %w", l.Key, l.Snapshotter, goneIfSaid(err))
	}
	return foldersOf(m.GetMounts()), nil
}

// ContainerFolders asks for the folders of a container's writable layer. The
// error is [ErrGone] if there is no such container.
func (s *Store) ContainerFolders(ctx context.Context, containerID string) (Folders, error) {
	answer, err := containersapi.NewContainersClient(s.conn).Get(s.in(ctx), &containersapi.GetContainerRequest{ID: containerID})
	if err != nil {
		return Folders{}, fmt.Errorf("ask for container %s: %w", containerID, goneIfSaid(err))
	}
	c := answer.GetContainer()
	return s.Folders(ctx, Layer{Snapshotter: c.GetSnapshotter(), Key: c.GetSnapshotKey()})
}

// foldersOf finds the folders in a snapshotter's mounts: the upper and the
// topmost lower directory of an overlay, by its options, since types differ
// ("overlay", "format/mkdir/overlay", "fuse3.fuse-overlayfs"); or the source of a
// bind mount, which is used for a snapshot without parent, and read-only for a
// view of a single layer (CTD-22).
func foldersOf(mounts []*types.Mount) (f Folders) {
	if len(mounts) == 0 {
		return f
	}
	if first := mounts[0]; slices.Contains(first.GetOptions(), "loop") && !slices.Contains(first.GetOptions(), "ro") {
		f.Image = folder(first.GetSource())
	}
	last := mounts[len(mounts)-1]
	for _, o := range last.GetOptions() {
		if upper, ok := strings.CutPrefix(o, "upperdir="); ok {
			f.Upper = folder(upper)
		}
		if lowers, ok := strings.CutPrefix(o, "lowerdir="); ok {
			lower, _, _ := strings.Cut(lowers, ":")
			f.Lower = folder(lower)
		}
	}
	switch {
	case path.Base(last.GetType()) != "bind":
	case slices.Contains(last.GetOptions(), "ro"):
		f.Lower = folder(last.GetSource())
	default:
		f.Upper = folder(last.GetSource())
	}
	return f
}

// lowersOf returns the folders of the layers below a snapshot, nearest first, as far as
// the snapshotter has such.
func lowersOf(mounts []*types.Mount) (folders []string) {
	if len(mounts) == 0 {
		return nil
	}
	for _, o := range mounts[len(mounts)-1].GetOptions() {
		lowers, ok := strings.CutPrefix(o, "lowerdir=")
		if !ok {
			continue
		}
		for lower := range strings.SplitSeq(lowers, ":") {
			if folder(lower) == "" {
				return nil
			}
			folders = append(folders, lower)
		}
	}
	return folders
}

// folder is a path in a mount; empty if containerd fills it in when it mounts, as
// in "{{ mount 0 }}/upper": then it is inside an image file.
func folder(path string) string {
	if !filepath.IsAbs(path) {
		return ""
	}
	return path
}

// Usage asks containerd for the usage of a snapshot; the answer does not say on which
// filesystem. For a committed layer it is a stored figure and costs nothing; for any
// other containerd walks its files (CTD-8).
func (s *Store) Usage(ctx context.Context, l Layer) (inventory.Figure, error) {
	u, err := snapshotsapi.NewSnapshotsClient(s.conn).Usage(s.of(l).in(ctx), &snapshotsapi.UsageRequest{Snapshotter: l.Snapshotter, Key: l.Key})
	if err != nil {
		return inventory.Figure{}, fmt.Errorf("ask for the usage of snapshot %q of %s: %w", l.Key, l.Snapshotter, goneIfSaid(err))
	}
	if l.Snapshotter == Blockfile {
		if bytes, known, err := s.blockfileBytes(ctx); known || err != nil {
			return inventory.Figure{Bytes: bytes, Inodes: 1}, err
		}
	}
	return inventory.Figure{Bytes: u.GetSize(), Inodes: u.GetInodes()}, nil
}
