package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	introspectionapi "github.com/containerd/containerd/api/services/introspection/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/evict/admission"
	nodestate "github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
	"github.com/cleave-cri/cleave/systemd/install/endpoint"
)

// ErrPressure says that a change has to wait, because the kubelet would reject running pods after its restart.
var ErrPressure = errors.New("the kubelet can't be restarted now")

// What a new cleave takes before the kubelet restarts: all state files (docs/formats.md), the units, and its process.
const (
	daemonBytes, daemonInodes        = 36 << 20, 64
	daemonMemoryBytes, daemonThreads = 64 << 20, 32
)

// folderTimeout bounds asking containerd where its images are.
const folderTimeout = 10 * time.Second

// effect is what a change does to the figures that the next kubelet sees.
type effect struct {
	startsCleave bool
	// toSplit and fromSplit say that images move to the split snapshotter's root, or back to containerd's.
	toSplit, fromSplit bool
	// namesLayers says that containerd will name the root of the writable layers for that snapshotter. leavesCRIO says that the
	// kubelet will go by what containerd names, although the configuration has mode crio.
	namesLayers, leavesCRIO bool
	// images is the folder that has the images afterwards, if they move otherwise.
	images string
	// copies has the bytes that are still to be written, by path.
	copies map[string]int64
}

// IgnorePressure lets the installer restart the kubelet even if that rejects its pods.
func (i *Installer) IgnorePressure() { i.ignoresPressure = true }

// mayRestart returns [ErrPressure] if the kubelet must not be restarted. Otherwise notes has the risks that remain.
func (i *Installer) mayRestart(ctx context.Context, e effect) (notes []string, _ error) {
	found, down := i.find(ctx)
	pressure, unknown := e.pressure(ctx, found)
	if unknown != nil && !down {
		notes = append(notes, "could not check all eviction thresholds: "+strings.ReplaceAll(unknown.Error(), "\n", "; "))
	}
	switch {
	case len(pressure) == 0:
	case i.ignoresPressure:
		notes = append(notes, pressure.String())
	case down || found.Kubelet != nil && answers(endpoint.Socket(found.Kubelet.RuntimeEndpoint.Value))(ctx) != nil:
		// The restart may be what repairs the node.
		notes = append(notes, fmt.Sprintf("the kubelet is down or can't reach its runtime, so this goes ahead although %s. If you can, %s", pressure, pressure.Remedy()))
	default:
		return nil, fmt.Errorf("%w: %s.\nTo go on, %s", ErrPressure, pressure, pressure.Remedy())
	}
	return notes, ctx.Err()
}

// Copies are files of cleave that are about to be written.
type Copies struct {
	// Bytes has their sizes by path.
	Bytes map[string]int64
	// First says that the node has no cleave yet, Rollback that it goes back to the program that it had before.
	First, Rollback bool
}

// CheckRoom returns an error if a disk would be short after the copies. A disk that gets no file does not count, nor does
// one that is not found.
func (i *Installer) CheckRoom(ctx context.Context, c Copies) error {
	short := c.preventedBy(i.shortAfter(ctx, effect{startsCleave: c.First, copies: c.Bytes}))
	if len(short) == 0 {
		return nil
	}
	return fmt.Errorf("cleave's files would cause DiskPressure, or add to it: %s.\nTo go on, %s", short.Reasons(), short.Remedy())
}

// preventedBy picks the shortages that the copies have to wait for. A rollback does not wait for one that is there already,
// which may be the fault of the program that it replaces, as long as it leaves the pods most of what is free.
func (c Copies) preventedBy(short admission.Pressure) admission.Pressure {
	return slices.DeleteFunc(short, func(s admission.Shortage) bool { return c.Rollback && s.Missing > s.Cost && s.Available > 2*s.Cost })
}

// shortAfter lists the disks that a change writes to and leaves short.
func (i *Installer) shortAfter(ctx context.Context, e effect) admission.Pressure {
	found, _ := i.find(ctx)
	short, _ := e.pressure(ctx, found) //nolint:errcheck // the result covers the known disks
	return slices.DeleteFunc(short, func(s admission.Shortage) bool { return s.Mountpoint == "" || s.Cost == 0 })
}

// find looks for the node's kubelet and folders. down says that no kubelet is running.
func (i *Installer) find(ctx context.Context) (found nodestate.Found, down bool) {
	found, _ = nodestate.Find(ctx, i.cfg, false, []string{i.cfg.Listen.Endpoint.Path(), endpoint.Socket(crioEndpoint)}) //nolint:errcheck // then no kubelet is found
	if found.Kubelet != nil {
		return found, false
	}
	k, err := i.Kubelet(ctx)
	if err == nil {
		found.Kubelet = &k
	}
	return found, errors.Is(err, kubelet.ErrNotRunning)
}

// pressure examines the node as it will be.
func (e effect) pressure(ctx context.Context, found nodestate.Found) (all admission.Pressure, unknown error) {
	prober, root := fsstats.NewProber(), found.Config.Filesystems.NodeFS
	if found.Kubelet != nil {
		root = found.Kubelet.RootDir.Value
	}
	costs := e.costs(prober, found.Config)
	for _, images := range e.imageFolders(ctx, node{cfg: found.Config}) {
		layout, _ := prober.Resolve(map[fsstats.Role]string{fsstats.NodeFS: root, fsstats.ImageFS: images}) //nolint:errcheck // then its signals are unknown
		pressure, err := admission.Node{Kubelet: found.Kubelet, Layout: layout, Costs: costs}.Pressure()
		all, unknown = all.With(pressure...), cmp.Or(unknown, err)
	}
	return all, unknown
}

func (e effect) costs(prober *fsstats.Prober, cfg config.Config) (out []admission.Cost) {
	write := func(path string, resource engine.Resource, amount int64) {
		if place, err := prober.Locate(path); err == nil {
			out = append(out, admission.Cost{Resource: resource, Device: place.Filesystem.Device, Amount: amount})
		}
	}
	for path, bytes := range e.copies {
		write(path, engine.EphemeralStorage, bytes)
	}
	if e.startsCleave {
		write(cfg.StateDir, engine.EphemeralStorage, daemonBytes)
		write(cfg.StateDir, engine.Inodes, daemonInodes)
		out = append(out, admission.Cost{Resource: engine.Memory, Amount: daemonMemoryBytes}, admission.Cost{Resource: engine.PIDs, Amount: daemonThreads})
	}
	return out
}

// imageFolders are the folders that a kubelet may be given as imagefs during and after the change. An unknown one is empty.
func (e effect) imageFolders(ctx context.Context, n node) []string {
	ctx, cancel := context.WithTimeout(ctx, folderTimeout)
	defer cancel()
	roots := n.cfg.Snapshotter
	var named string
	switch {
	case e.namesLayers:
		named = roots.ContainerRoot
	case e.toSplit:
		named = roots.ImageRoot
	default:
		named = n.imageFolder(ctx)
	}
	seesBoth := n.cfg.Mode == config.ModeCRIO && !e.leavesCRIO && !e.fromSplit
	if seesBoth && roots.HasRoot(named) {
		named = roots.ImageRoot
	}
	folders := []string{named}
	if e.fromSplit {
		folders = append(folders, n.imageFolderWithoutSplit(ctx))
	}
	if e.images != "" {
		folders = append(folders, e.images)
	}
	if configured := n.cfg.Filesystems.ImageFS; configured != "" {
		folders = append(folders, configured)
	}
	return slices.Compact(folders)
}

// imageFolder is the one that containerd names to the kubelet; empty if that is unknown.
func (n node) imageFolder(ctx context.Context) (folder string) {
	_ = n.withStore(func(s *store) error { //nolint:errcheck // then it is unknown
		answer, err := s.images.ImageFsInfo(ctx, &runtimeapi.ImageFsInfoRequest{})
		for _, fs := range answer.GetImageFilesystems() {
			folder = fs.GetFsId().GetMountpoint()
		}
		return err
	})
	return folder
}

// imageFolderWithoutSplit is [node.imageFolder] after an uninstall.
func (n node) imageFolderWithoutSplit(ctx context.Context) (folder string) {
	_ = n.withStore(func(s *store) error { //nolint:errcheck // then it is unknown
		target, err := n.containerd(ctx, ctdconfig.Target{})
		if err != nil {
			return err
		}
		name, _, err := ctdconfig.Without(ctx, target, ctdconfig.DropInBeside(target.MainFile))
		if err != nil {
			return err
		}
		answer, err := s.plugins.Plugins(ctx, &introspectionapi.PluginsRequest{})
		for _, p := range answer.GetPlugins() {
			if p.GetType() == "io.containerd.snapshotter.v1" && p.GetID() == name {
				folder = p.GetExports()["root"]
			}
		}
		return err
	})
	return folder
}
