package health

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment/finding/detect"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/snapshot/inventory"
	"github.com/cleave-cri/cleave/snapshot/ondisk"
)

// directory is one that pods depend on.
type directory struct {
	path string
	// writer is the process that creates files in it; 0 if that is not running. Only its own mounts say whether it can:
	// cleave's unit mounts most of the host read-only.
	writer int
	// essential says that every pod needs it.
	essential bool
	// required says that its writer does not make it again.
	required bool
	// forOverlays says that overlayfs keeps writable layers in it.
	forOverlays bool
}

// directories lists them, a parent before its children.
func (k *check) directories() (all []directory) {
	add := func(writer int, parent string, children ...string) {
		if parent == "" {
			return
		}
		for _, child := range append([]string{""}, children...) {
			path := filepath.Join(parent, child)
			if !slices.ContainsFunc(all, func(d directory) bool { return d.path == path }) {
				all = append(all, directory{path: path, writer: writer, essential: true})
			}
		}
	}
	kubeletPID, kubeletRoot, logs := 0, k.cfg.Filesystems.NodeFS, k.cfg.Filesystems.Logs
	if k.kubelet != nil {
		kubeletPID = k.kubelet.PID
		kubeletRoot = cmp.Or(k.kubelet.RootDir.Value, kubeletRoot)
		logs = cmp.Or(k.kubelet.PodLogsDir.Value, logs)
	}
	add(kubeletPID, kubeletRoot, "pods")
	add(kubeletPID, logs)

	const cri, content = "io.containerd.grpc.v1.cri", "io.containerd.content.v1.content"
	runtime, tasks := k.runtime, filepath.Join(inventory.TaskFolder, k.cfg.Runtime.Namespace)
	add(runtime.pid, runtime.root, filepath.Dir(ondisk.Database), tasks, "tmpmounts",
		cri, cri+"/sandboxes", cri+"/containers", content, content+"/ingest", content+"/blobs/sha256")
	add(runtime.pid, runtime.state, tasks, cri)
	for _, role := range []fsstats.Role{fsstats.ImageFS, fsstats.ContainerFS} {
		if place, known := k.state.Layout.Get(role); known {
			add(runtime.pid, place.Configured)
		}
	}
	if overlay := k.state.NamedImages; filepath.Base(overlay) == filepath.Base(ondisk.SnapshotterRoot("", ondisk.Overlay)) {
		all = append(all, directory{path: filepath.Join(overlay, "snapshots"), writer: runtime.pid, essential: true, required: runtime.pid != 0, forOverlays: true})
	}

	all = append(all, directory{path: "/"})
	for _, place := range k.state.Layout.Places {
		if place.Role.Further() {
			all = append(all, directory{path: place.Path})
		}
	}
	return all
}

// examined is a directory with the kernel's answer.
type examined struct {
	directory
	// resolved is its path without links, and mount what that is on.
	resolved string
	mount    fsstats.Mount
	access   fsstats.Access
	err      error
}

// examineAll asks about all directories at once, so that one that hangs delays no other.
func (k *check) examineAll(ctx context.Context) []examined {
	directories := k.directories()
	results := make([]examined, len(directories))
	var asking sync.WaitGroup
	for i, d := range directories {
		asking.Go(func() { results[i] = k.examine(ctx, d) })
	}
	asking.Wait()
	return results
}

func (k *check) examine(ctx context.Context, d directory) examined {
	root, mounts := rootOf(d.writer), k.mounts
	name := fmt.Sprint(d.path, " ", d.essential)
	e, err := probe(ctx, &k.probes, name, func() (e examined, _ error) {
		e.resolved = mounts.Resolve(root, d.path)
		e.access, e.err = fsstats.Examine(root + e.resolved)
		return e, nil
	})
	if err != nil {
		e = examined{resolved: d.path, err: err}
	}
	e.directory = d
	e.mount = mounts.Of(e.resolved)
	return e
}

// obstacle says what keeps files from being created in a directory on a disk that works; empty if nothing does.
func (e examined) obstacle() detect.Obstacle {
	isAbsent := errors.Is(e.err, fs.ErrNotExist)
	switch {
	case !e.essential:
	case isAbsent && e.resolved != e.path && e.isLink():
		return detect.BrokenLink
	case isAbsent && e.required && e.parentExists():
		return detect.Missing
	case e.err != nil:
	case !e.access.Directory:
		return detect.NotDirectory
	case e.access.Immutable:
		return detect.Immutable
	case e.access.ReadOnly && e.writer != 0:
		return detect.ReadOnlyMount
	case e.forOverlays && slices.Contains([]string{"overlay", "nfs", "nfs4"}, e.mount.Type): // Documentation/filesystems/overlayfs.rst
		return detect.NoLayers
	}
	return ""
}

// isLink and parentExists ask for what the kernel has just looked up, so they don't wait for a disk.
func (e examined) isLink() bool {
	_, err := os.Readlink(rootOf(e.writer) + e.path)
	return err == nil
}

func (e examined) parentExists() bool {
	_, err := os.Lstat(rootOf(e.writer) + filepath.Dir(e.resolved))
	return err == nil
}

// directoryFaults returns one fault for each directory with an obstacle, but one for all on a read-only mount.
func directoryFaults(all []examined) (faults []detect.DirectoryFault) {
	for _, e := range all {
		fault := detect.DirectoryFault{Path: e.resolved, Device: e.mount.Device.String(), Type: e.mount.Type, Mountpoint: e.mount.Mountpoint, Obstacle: e.obstacle()}
		if fault.Obstacle == detect.BrokenLink {
			fault.Path = e.path
		}
		isListed := slices.ContainsFunc(faults, func(other detect.DirectoryFault) bool {
			onSameMount := fault.Obstacle == detect.ReadOnlyMount && other.Mountpoint == fault.Mountpoint
			return other.Obstacle == fault.Obstacle && (other.Path == fault.Path || onSameMount)
		})
		if fault.Obstacle != "" && !isListed {
			faults = append(faults, fault)
		}
	}
	return faults
}

// notMounted returns the mount points of /etc/fstab that lack their mount, and would hold an essential directory.
func (k *check) notMounted(ctx context.Context, all []examined) []string {
	host := node.Host{Root: rootOf(k.runtime.pid), Mounts: k.mounts}
	missing, _ := probe(ctx, &k.probes, "fstab", func() ([]string, error) { return host.MissingMounts(), nil }) //nolint:errcheck // the disk's own fault is reported
	return slices.DeleteFunc(missing, func(mountpoint string) bool {
		return !slices.ContainsFunc(all, func(e examined) bool {
			wouldHold := fsstats.Within(e.resolved, mountpoint) && fsstats.Within(mountpoint, e.mount.Mountpoint)
			return e.essential && wouldHold
		})
	})
}
