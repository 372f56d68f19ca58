// Package cristore describes a runtime's layers from what the CRI reports, in the terms of package snapshot. It stands
// in for containerd's store where there is none, and only reads.
package cristore

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// The snapshotters of its inventory. The first has all images as one layer, and the writable layers whose folder is known,
// with that as their key. The second has the other writable layers, by container.
const onImageFS, onContainerFS = "cri", "cri-containers"

const (
	// allImages is the key of that one layer.
	allImages = "images"
	// statsWithin bounds the question for containers' usage. The runtime may walk their files for it, so it is then left
	// alone for statsRest times as long as it took.
	statsWithin, statsRest = 1500 * time.Millisecond, 30
)

// Store is the store of a runtime that offers only the CRI. Inventory is for one goroutine at a time.
type Store struct {
	conn grpc.ClientConnInterface
	// folders are those of writable layers, by container. They are found while it runs, and outlast that.
	folders map[string]string
	// imagesAt is when the figure for images last changed, and next when the runtime may be asked again.
	imagesAt, next time.Time
	// figures are the runtime's, by key.
	figures atomic.Pointer[map[string]inventory.Figure]
}

// New returns the Store of the runtime at conn.
func New(conn grpc.ClientConnInterface) *Store {
	s := &Store{conn: conn}
	s.figures.Store(&map[string]inventory.Figure{})
	return s
}

// Has says whether a layer is from the inventory of a Store.
func Has(l snapshot.Layer) bool { return l.Snapshotter == onImageFS || l.Snapshotter == onContainerFS }

// Inventory lists the layers. It leaves out those of sandboxes, and of ended containers of which nothing is known.
func (s *Store) Inventory(ctx context.Context) (snapshot.Inventory, error) {
	info, err := runtimeapi.NewImageServiceClient(s.conn).ImageFsInfo(ctx, &runtimeapi.ImageFsInfoRequest{})
	if err != nil {
		return snapshot.Inventory{}, fmt.Errorf("ask the runtime for the usage of images: %w", err)
	}
	list, err := runtimeapi.NewRuntimeServiceClient(s.conn).ListContainers(ctx, &runtimeapi.ListContainersRequest{})
	if err != nil {
		return snapshot.Inventory{}, fmt.Errorf("ask the runtime for its containers: %w", err)
	}
	images := firstOr(info.GetImageFilesystems(), nil)
	containers := firstOr(info.GetContainerFilesystems(), images).GetFsId().GetMountpoint()
	s.findFolders(ctx, list.GetContainers(), containers)
	s.askFigures(ctx, images, len(s.folders) < len(list.GetContainers()))
	inv := snapshot.Inventory{
		Support:      snapshot.CRIOnly,
		Snapshotters: []snapshot.Snapshotter{{Name: onImageFS, Root: images.GetFsId().GetMountpoint()}, {Name: onContainerFS, Root: containers}},
		// A committed layer never changes, so each new figure is a new layer.
		Layers: []snapshot.Layer{{Snapshotter: onImageFS, Key: allImages, Class: snapshot.Image, CreatedAt: s.imagesAt}},
	}
	for _, c := range list.GetContainers() {
		l := snapshot.Layer{Snapshotter: onImageFS, Key: s.folders[c.GetId()], Class: snapshot.Container, ContainerID: c.GetId(), CreatedAt: time.Unix(0, c.GetCreatedAt())}
		if l.Key == "" {
			if _, reported := (*s.figures.Load())[c.GetId()]; !reported && !running(c) {
				continue
			}
			l.Snapshotter, l.Key = onContainerFS, c.GetId()
		}
		inv.Layers = append(inv.Layers, l)
	}
	return inv, nil
}

func firstOr(list []*runtimeapi.FilesystemUsage, otherwise *runtimeapi.FilesystemUsage) *runtimeapi.FilesystemUsage {
	if len(list) == 0 {
		return otherwise
	}
	return list[0]
}

func running(c *runtimeapi.Container) bool {
	return c.GetState() == runtimeapi.ContainerState_CONTAINER_RUNNING
}

// findFolders looks for the folders of new containers. named is the runtime's path for their filesystem.
func (s *Store) findFolders(ctx context.Context, containers []*runtimeapi.Container, named string) {
	folders := map[string]string{}
	for _, c := range containers {
		folder := s.folders[c.GetId()]
		if folder == "" && running(c) {
			if pid, ok := PID(ctx, s.conn, c.GetId()); ok {
				folder = upperOf(pid, named)
			}
		}
		if folder != "" {
			folders[c.GetId()] = folder
		}
	}
	s.folders = folders
}

// askFigures renews the runtime's figures; those of containers only if they are needed.
func (s *Store) askFigures(ctx context.Context, images *runtimeapi.FilesystemUsage, ofContainers bool) {
	began, figures := time.Now(), map[string]inventory.Figure{}
	if began.Before(s.next) {
		return
	}
	// The figure of a snapshotter includes its writable layers.
	withContainers := strings.Contains(images.GetFsId().GetMountpoint(), "/io.containerd.snapshotter.")
	var err error
	if ofContainers || withContainers {
		figures, err = s.writable(ctx)
		if s.next = time.Now().Add(statsRest * time.Since(began)); err != nil {
			figures = maps.Clone(*s.figures.Load()) // the last ones are better than none
		}
	}
	if images.GetUsedBytes() != nil && (err == nil || !withContainers) {
		// Its inodes are left out: cri-dockerd reports those of the whole disk.
		sum := inventory.Figure{Bytes: int64(images.GetUsedBytes().GetValue())}
		if withContainers {
			for _, f := range figures {
				sum.Bytes = max(sum.Bytes-f.Bytes, 0)
			}
		}
		figures[allImages] = sum
	}
	if old := s.figures.Swap(&figures); (*old)[allImages] != figures[allImages] {
		s.imagesAt = began
	}
}

// writable asks for the usage of writable layers, by container. The map is never nil.
func (s *Store) writable(ctx context.Context) (map[string]inventory.Figure, error) {
	ctx, cancel := context.WithTimeout(ctx, statsWithin)
	defer cancel()
	out := map[string]inventory.Figure{}
	answer, err := runtimeapi.NewRuntimeServiceClient(s.conn).ListContainerStats(ctx, &runtimeapi.ListContainerStatsRequest{})
	for _, c := range answer.GetStats() {
		if l := c.GetWritableLayer(); l.GetUsedBytes() != nil && l.GetTimestamp() > 0 {
			out[c.GetAttributes().GetId()] = inventory.Figure{Bytes: int64(l.GetUsedBytes().GetValue()), Inodes: int64(l.GetInodesUsed().GetValue())}
		}
	}
	return out, err
}

// Folders are those of a layer, as far as they are known.
func (*Store) Folders(_ context.Context, l snapshot.Layer) (f snapshot.Folders, _ error) {
	if filepath.IsAbs(l.Key) {
		f.Upper = l.Key
	}
	return f, nil
}

// Usage is the runtime's last figure for a layer without a known folder.
func (s *Store) Usage(_ context.Context, l snapshot.Layer) (inventory.Figure, error) {
	f, ok := (*s.figures.Load())[l.Key]
	if !ok {
		return f, errors.New("the runtime reports no usage for it")
	}
	return f, nil
}
