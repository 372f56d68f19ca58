package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/node/hoststate"
	"github.com/cleave-cri/cleave/internal/node/runtimes"
	"github.com/cleave-cri/cleave/internal/node/tasks"
)

// surveyor finds the owners of bytes and their places. One goroutine uses it.
type surveyor struct {
	configured  config.Filesystems
	disks       *disks
	mountpoints mountpointsFunc
	workloads   workloadsFunc // nil without
	layers      *layerCache
	folders     *folderLister
	pids        *firstProcesses
	tasks       *tasks.Table
	host        *hostLister
	saved       *hoststate.Store
	// kubelet returns the kubelet's settings, nil while none is known.
	kubelet func() *kubelet.Settings
	// named is the runtime's path for images, a guess until confirmed.
	named     string
	confirmed bool
	// splitContainers is the split snapshotter's root for writable layers, empty without one:
	// containers' layers will be there, even before the first one exists.
	splitContainers string
	// snapshotterDatabase is the folder of its database.
	snapshotterDatabase string
	// doing is what the current survey is looking at. Other goroutines may read it.
	doing atomic.Pointer[string]
}

func newSurveyor(cfg config.Config, parts sources, d *disks, running *tasks.Table, log *zap.Logger) *surveyor {
	sv := &surveyor{
		configured: cfg.Filesystems, disks: d, mountpoints: parts.mountpoints, workloads: parts.workloads, tasks: running,
		named:   runtimes.At(cfg.Runtime.Endpoint.Path()).Root,
		folders: &folderLister{}, pids: &firstProcesses{ask: parts.pid}, saved: parts.saved,
		host: &hostLister{runtime: parts.runtime, pods: parts.kubernetes.Pods}, kubelet: parts.kubernetes.Settings,
	}
	sv.layers = &layerCache{store: parts.store, filesystems: parts.filesystems, log: log, at: sv.at, layers: map[layerID]*layerState{}}
	if cfg.Snapshotter.Enabled() {
		sv.named, sv.splitContainers = cfg.Snapshotter.ImageRoot, cfg.Snapshotter.ContainerRoot
		sv.snapshotterDatabase = filepath.Dir(cfg.Snapshotter.Database)
		sv.layers.splitRoots = []string{cfg.Snapshotter.ImageRoot, cfg.Snapshotter.ContainerRoot}
	}
	return sv
}

func (sv *surveyor) at(what string) { sv.doing.Store(&what) }

// guessed reports whether neither the configuration nor the runtime has named the
// place of images.
func (sv *surveyor) guessed() bool { return sv.configured.ImageFS == "" && !sv.confirmed }

// errNoRuntime says that the runtime did not answer the first question of a pass.
var errNoRuntime = errors.New("ask the runtime where images are")

// look makes a survey. If it can't, the error says why.
func (sv *surveyor) look(ctx context.Context, last *survey, now time.Time) (*survey, error) {
	if sv.host.scope == OnlyDisks {
		return sv.lookAtDisks(last, now)
	}
	sv.at("the runtime's ImageFsInfo")
	images, containers, err := sv.mountpoints(ctx)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errNoRuntime, err)
	}
	s := &survey{}
	if len(images) > 0 {
		s.named = images[0]
		if s.namesLayers = sv.splitContainers != "" && filepath.Clean(s.named) == filepath.Clean(sv.splitContainers); s.namesLayers {
			s.named = sv.layers.splitRoots[0]
		}
		sv.named, sv.confirmed = s.named, true
	}
	s.guessed, sv.layers.mounts = sv.guessed(), last.host.Mounts
	// Without the store, the layers known so far are still there, and mountpoints are
	// still right.
	s.problems = sv.layers.refresh(ctx, now)
	s.readAt, s.support = sv.layers.readAt, sv.layers.support

	s.pool, s.caches = sv.layers.poolOf(sv.named), sv.layers.caches
	imagePath := sv.layers.imagePath(sv.named)
	sv.at("the filesystems of all roles")
	s.paths = sv.paths(imagePath, sv.layers.containerPath(imagePath, sv.named), sv.layers.contentRoot)
	if s.layout, err = sv.disks.filesystems.Resolve(s.paths); err != nil {
		s.problems = append(s.problems, err)
		s.keepPlaces(last)
	}
	if sv.disks.layouts != nil {
		sv.disks.layouts.SetPaths(s.paths)
	}
	s.devices = sv.devices(slices.Concat(images, containers))
	s.layers = make([]surveyed, 0, len(sv.layers.layers))
	for _, l := range sv.layers.sorted() {
		reported := sv.layers.reported(l)
		s.layers = append(s.layers, surveyed{layerState: *l, reported: reported, split: sv.layers.split(l), key: l.snapshot(reported).Key()})
	}
	sv.tasks.SetLayers(s.walkedLayers())
	sv.lookAtPods(ctx, s, last)
	sv.findFurther(s, last)
	return s, ctx.Err()
}

// lookAtPods adds pods, containers and their folders to a survey. Where that fails,
// the previous ones stay.
func (sv *surveyor) lookAtPods(ctx context.Context, s, last *survey) {
	s.asked, s.workloads = last.asked, last.workloads
	if sv.workloads != nil {
		sv.at("the runtime's pods and containers")
		if w, err := sv.workloads(ctx); err != nil {
			s.problems = append(s.problems, err)
			s.lostRuntime = status.Code(err) == codes.Unavailable
		} else {
			s.asked, s.workloads = true, w
			sv.tasks.Set(sv.pids.of(ctx, w), podsOf(w))
			sv.tasks.SetSandboxes(oldestRunning(w.Containers))
		}
	}
	sv.at("the folders of pods")
	root := pathOf(s.layout, fsstats.NodeFS)
	mounted, err := sv.host.mounts(ctx, filepath.Join(root, "pods"), sv.disks.filesystems.Mounts)
	if s.folders = last.folders; err == nil {
		s.folders, err = sv.folders.list(ctx, root, pathOf(s.layout, fsstats.Logs), mounted, devicesOf(s.layout))
	}
	if err != nil {
		s.problems = append(s.problems, err)
	}
	sv.at("the mounts of containers")
	s.host = sv.host.list(ctx, s, mounted)
	sv.tasks.SetVolumes(s.host.volumeWriters())
}

// paths are the paths of all roles. containers and content are the detected ones,
// empty while unknown.
func (sv *surveyor) paths(images, containers, content string) map[fsstats.Role]string {
	if sv.host.scope == OnlyDisks {
		return nil
	}
	images = cmp.Or(sv.configured.ImageFS, images)
	nodefs, logs := sv.configured.NodeFS, sv.configured.Logs
	if k := sv.kubelet(); k != nil {
		nodefs, logs = sv.kubelets(k.RootDir.Value, nodefs), sv.kubelets(k.PodLogsDir.Value, logs)
	}
	return map[fsstats.Role]string{
		fsstats.NodeFS:      nodefs,
		fsstats.Logs:        logs,
		fsstats.ImageFS:     images,
		fsstats.ContainerFS: cmp.Or(sv.configured.ContainerFS, containers, sv.splitContainers, images),
		fsstats.Content:     content,
	}
}

// kubelets is the kubelet's own folder, unless that does not exist here: it may have other mounts.
func (sv *surveyor) kubelets(own, configured string) string {
	if own == "" || filepath.Clean(own) == filepath.Clean(configured) {
		return configured
	}
	if _, err := sv.disks.filesystems.FilesystemOf(own); err != nil && !errors.Is(err, fsstats.ErrNoAnswer) {
		return configured
	}
	return own
}

// noted says in a layout where the configured folders are not the kubelet's. Other goroutines may call it.
func (sv *surveyor) noted(l fsstats.Layout) fsstats.Layout {
	k := sv.kubelet()
	if k == nil {
		return l
	}
	for i, p := range l.Places {
		own, configured, setting := k.RootDir.Value, sv.configured.NodeFS, "--root-dir"
		if p.Role == fsstats.Logs {
			own, configured, setting = k.PodLogsDir.Value, sv.configured.Logs, "podLogsDir"
		} else if p.Role != fsstats.NodeFS {
			continue
		}
		if own == "" || filepath.Clean(own) == filepath.Clean(configured) || p.Path == filepath.Clean(own) && p.Configured == configured || p.Path == configured && p.Configured == own {
			continue
		}
		how := "cleave follows the kubelet, and watches both"
		if p.Configured != own {
			how = "cleave can't see the kubelet's folder"
		}
		l.Places = slices.Clone(l.Places)
		l.Places[i].Note = fmt.Sprintf("the kubelet's %s is %s, but filesystems.%s is %s: %s", setting, own, p.Role, configured, how)
	}
	return l
}

// devices returns the filesystem of each path that the runtime names. A path that
// does not answer is left out: nothing is known of it.
func (sv *surveyor) devices(paths []string) map[string]string {
	devices := make(map[string]string, len(paths))
	for _, path := range paths {
		sv.at("the filesystem of " + path)
		fs, err := sv.disks.filesystems.FilesystemOf(path)
		switch {
		case err == nil:
			devices[path] = fs.Device.String()
		case errors.Is(err, fsstats.ErrNoAnswer):
		default:
			// A path that does not exist is on no filesystem: reporting it to the
			// kubelet would be wrong (CTD-4).
			devices[path] = ""
		}
	}
	return devices
}
