package diskstats

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/usage"
)

// Rewrite has the type of an interceptor of the proxy: it gets an encoded answer and
// returns the corrected one, or nil to leave it.
type Rewrite = func(ctx context.Context, answer []byte) ([]byte, error)

// Rewrites returns the interceptors by full method name.
func Rewrites(source Source) map[string]Rewrite {
	return map[string]Rewrite{
		runtimeapi.ImageService_ImageFsInfo_FullMethodName:               rewrite(source, fixImageFsInfo),
		runtimeapi.RuntimeService_ContainerStats_FullMethodName:          editStats(source, &runtimeapi.ContainerStatsResponse{}, "stats"),
		runtimeapi.RuntimeService_ListContainerStats_FullMethodName:      editStats(source, &runtimeapi.ListContainerStatsResponse{}, "stats"),
		runtimeapi.RuntimeService_StreamContainerStats_FullMethodName:    editStats(source, &runtimeapi.StreamContainerStatsResponse{}, "container_stats"),
		runtimeapi.RuntimeService_PodSandboxStats_FullMethodName:         editStats(source, &runtimeapi.PodSandboxStatsResponse{}, "stats", "linux", "containers"),
		runtimeapi.RuntimeService_ListPodSandboxStats_FullMethodName:     editStats(source, &runtimeapi.ListPodSandboxStatsResponse{}, "stats", "linux", "containers"),
		runtimeapi.RuntimeService_StreamPodSandboxStats_FullMethodName:   editStats(source, &runtimeapi.StreamPodSandboxStatsResponse{}, "pod_sandbox_stats", "linux", "containers"),
		runtimeapi.RuntimeService_ListPodSandboxMetrics_FullMethodName:   rewrite(source, fixListPodSandboxMetrics),
		runtimeapi.RuntimeService_StreamPodSandboxMetrics_FullMethodName: rewrite(source, fixStreamPodSandboxMetrics),
	}
}

// rewrite decodes an answer, lets fix change it, and encodes it again if fix returns
// true. Fields of a newer CRI that this build does not know are kept (protobuf's
// unknown fields).
func rewrite[M any, P interface {
	*M
	proto.Message
}](source Source, fix func(P, *view) (changed bool)) Rewrite {
	return func(_ context.Context, answer []byte) ([]byte, error) {
		message := P(new(M))
		if err := proto.Unmarshal(answer, message); err != nil {
			return nil, fmt.Errorf("decode %s: %w", message.ProtoReflect().Descriptor().FullName(), err)
		}
		v := view{Facts: source.Facts()}
		changed := fix(message, &v)
		if v.missed {
			source.Wanted()
		}
		if !changed {
			return nil, nil
		}
		better, err := proto.Marshal(message)
		if err != nil {
			return nil, fmt.Errorf("encode %s: %w", message.ProtoReflect().Descriptor().FullName(), err)
		}
		return better, nil
	}
}

// view is the facts for one rewrite.
type view struct {
	*Facts
	// missed is set when a needed fact was missing.
	missed bool
	// strict says that only values known to be right may pass.
	strict bool
}

// fixStats makes writable_layer name the layer's actual filesystem, and replaces the
// runtime's invalid figures (0 bytes at time 0 or on no filesystem: CTD-10, CTD-13,
// CTD-14) by measured ones. Without any the whole field is removed: unknown is not
// zero. containerd measures every 10 s, so that a new container has a few KB there
// long after it has written much: a younger figure replaces another one.
func fixStats(stats *runtimeapi.ContainerStats, v *view) (changed bool) {
	layer, known := v.Layers[stats.GetAttributes().GetId()]
	if !blind(stats.GetWritableLayer()) && !outdated(stats.GetWritableLayer(), layer) {
		if !known {
			v.missed = true
			return false
		}
		if stats.GetWritableLayer().GetFsId().GetMountpoint() == layer.Mountpoint {
			return false
		}
		stats.WritableLayer.FsId = &runtimeapi.FilesystemIdentifier{Mountpoint: layer.Mountpoint}
		return true
	}
	if !known || layer.Used == nil {
		v.missed = true
		changed = stats.GetWritableLayer() != nil
		stats.WritableLayer = nil
		return changed
	}
	if stats.GetWritableLayer() == nil {
		stats.WritableLayer = &runtimeapi.FilesystemUsage{}
	}
	setUsage(stats.GetWritableLayer(), layer.Mountpoint, *layer.Used)
	return true
}

// blind reports whether the runtime gave no real figure. A real sample has a time
// above 0 (CRI, FilesystemUsage.timestamp) and a filesystem.
func blind(u *runtimeapi.FilesystemUsage) bool {
	return u == nil || u.GetTimestamp() <= 0 || u.GetFsId().GetMountpoint() == "" || u.GetUsedBytes() == nil || u.GetInodesUsed() == nil
}

// outdated reports whether a younger figure of the layer is another one.
func outdated(u *runtimeapi.FilesystemUsage, layer Layer) bool {
	return layer.Used != nil && layer.Used.At.UnixNano() > u.GetTimestamp() && layer.Used.Bytes != u.GetUsedBytes().GetValue()
}

func setUsage(u *runtimeapi.FilesystemUsage, mountpoint string, used usage.Usage) {
	u.FsId = &runtimeapi.FilesystemIdentifier{Mountpoint: mountpoint}
	u.Timestamp = used.At.UnixNano()
	u.UsedBytes = &runtimeapi.UInt64Value{Value: used.Bytes}
	u.InodesUsed = &runtimeapi.UInt64Value{Value: used.Inodes}
}

// fixImageFsInfo gives both lists an entry with the place and usage of image layers
// and of writable layers. The kubelet reads the first entry of each list, crashes on
// a nil figure and has no figures if a list is empty (CTD-3, CTD-20).
//
// An answer with two complete lists that name the right devices stays unchanged.
func fixImageFsInfo(m *runtimeapi.ImageFsInfoResponse, v *view) bool {
	if v.right(m.GetImageFilesystems(), v.Images) && v.right(m.GetContainerFilesystems(), v.Containers) {
		return v.nameAlike(m.GetImageFilesystems()[0], m.GetContainerFilesystems()[0])
	}
	// The runtime has one figure for everything in its snapshotter (CTD-2). Without
	// a better one it is used for both lists, as the kubelet itself does with a
	// runtime that fills only one.
	image, container := first(m.GetImageFilesystems()), first(m.GetContainerFilesystems())
	if container == nil {
		container = image
	}
	m.ImageFilesystems = v.list(m.GetImageFilesystems(), image, v.Images)
	m.ContainerFilesystems = v.list(m.GetContainerFilesystems(), container, v.Containers)
	return true
}

// nameAlike gives both entries the same mountpoint if they are known to be on one
// filesystem: the kubelet takes different strings for different disks.
func (v *view) nameAlike(image, container *runtimeapi.FilesystemUsage) (changed bool) {
	a, b := image.GetFsId().GetMountpoint(), container.GetFsId().GetMountpoint()
	if a == b || v.Devices[a] == "" || v.Devices[a] != v.Devices[b] {
		return false
	}
	container.FsId = &runtimeapi.FilesystemIdentifier{Mountpoint: a}
	return true
}

func first(list []*runtimeapi.FilesystemUsage) *runtimeapi.FilesystemUsage {
	if len(list) == 0 {
		return nil
	}
	return list[0]
}

// right reports whether a list needs no change: every entry is complete, and the
// first, which is the one that counts, names the filesystem of the store. A
// mountpoint on an unknown filesystem does not count as wrong, unless v is strict.
func (v *view) right(list []*runtimeapi.FilesystemUsage, store Store) bool {
	if len(list) == 0 || slices.ContainsFunc(list, blind) {
		return false
	}
	if store.Guessed {
		return true
	}
	device, known := v.Devices[list[0].GetFsId().GetMountpoint()]
	if !known {
		v.missed = true
		return !v.strict
	}
	return device == store.Device
}

// list returns a list whose first entry describes the store, based on the runtime's
// own entry so that fields of a newer CRI are kept; complete further entries follow
// unchanged.
func (v *view) list(upstream []*runtimeapi.FilesystemUsage, own *runtimeapi.FilesystemUsage, store Store) []*runtimeapi.FilesystemUsage {
	entry := &runtimeapi.FilesystemUsage{}
	if own != nil {
		entry = proto.CloneOf(own)
	}
	if named := own.GetFsId().GetMountpoint(); store.Guessed && named != "" {
		store.Mountpoint = named
	}
	if store.Mountpoint == "" {
		return upstream // no place is known: there is nothing to correct
	}
	switch {
	case store.Used != nil:
		setUsage(entry, store.Mountpoint, paced(*store.Used))
	case blind(entry):
		// Not measured: the usage of the whole filesystem is the smallest figure
		// that is certainly not too small.
		setUsage(entry, store.Mountpoint, paced(store.Whole))
	default:
		entry.FsId = &runtimeapi.FilesystemIdentifier{Mountpoint: store.Mountpoint}
	}
	list := []*runtimeapi.FilesystemUsage{entry}
	for _, further := range upstream[min(1, len(upstream)):] {
		if !blind(further) {
			list = append(list, further)
		}
	}
	return list
}

// scanPeriod is how often containerd has a new figure of its store.
const scanPeriod = 10 * time.Second

// paced has the time of a store's figure advance no more often than containerd's. The kubelet evicts one pod for each
// new figure (SYN-16), and would otherwise empty a node within seconds for a shortage that is about to end.
func paced(u usage.Usage) usage.Usage {
	u.At = u.At.Truncate(scanPeriod)
	return u
}
