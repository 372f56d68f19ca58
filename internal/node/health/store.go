package health

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment/finding/detect"
	"github.com/cleave-cri/cleave/internal/assessment/podstart"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/snapshot/ondisk"
	"github.com/cleave-cri/cleave/snapshot/split/boltfile"
)

// checkStore looks at containerd's databases: whether it still has the right one open and, if something fails, whether they are whole.
func (k *check) checkStore(ctx context.Context) {
	if k.runtime.root == "" {
		return
	}
	found := &k.found.Runtime
	found.Replaced = k.replacedDatabase(ctx)
	if found.Down != "" || k.splitSnapshotterIsDown(ctx) || k.anyPodFails(podstart.Storage, podstart.Store, podstart.Image, podstart.Unknown) {
		found.Damage = k.damagedDatabase(ctx)
		found.Records, _ = probe(ctx, &k.probes, "records", k.findRecords()) //nolint:errcheck // the disk's own fault is reported
	}
	if found.Down != "" && found.Unit != "" {
		found.LockedBy = k.strangerWithLock(ctx, found.Unit)
	}
	found.Truncated = k.truncatedLayers(ctx)
	if soFar := k.found; k.anyPodFails(podstart.SandboxImage) {
		found.Beneath, _ = probe(ctx, &k.probes, "beneath", func() (*detect.Beneath, error) { return StoreBeneath(soFar), nil }) //nolint:errcheck // then none is known
	}
}

// splitSnapshotterIsDown goes by the lock on its database, since systemd keeps its sockets open.
func (k *check) splitSnapshotterIsDown(ctx context.Context) bool {
	if !k.cfg.Snapshotter.Enabled() {
		return false
	}
	path, mounts := k.cfg.Snapshotter.Database, k.mounts
	pid, err := probe(ctx, &k.probes, "snapshotter's lock", func() (int, error) { return lockHolder(path, mounts), nil })
	return err == nil && pid == 0
}

// findRecords returns the search for [detect.Runtime.Records]. A directory that is a mount point can't be moved.
func (k *check) findRecords() func() ([]string, error) {
	root, mounts, split := k.runtime.root, k.mounts, k.cfg.Snapshotter
	return func() ([]string, error) {
		resolved := mounts.Resolve("", root)
		hasMounts := slices.ContainsFunc(mounts, func(m fsstats.Mount) bool {
			return strings.HasPrefix(m.Mountpoint, resolved+"/io.containerd.")
		})
		records := []string{filepath.Join(root, ondisk.Database)}
		switch overlay := ondisk.SnapshotterRoot(root, ondisk.Overlay); {
		case hasMounts:
			records = append(records, filepath.Join(overlay, "metadata.db"), filepath.Join(overlay, "snapshots"), split.Database)
		case !split.Enabled():
			return nil, nil
		}
		return slices.DeleteFunc(records, func(path string) bool {
			_, err := os.Lstat(path)
			return err != nil
		}), nil
	}
}

func (k *check) anyPodFails(causes ...podstart.Cause) bool {
	return slices.ContainsFunc(k.found.Waiting, func(w podstart.Wait) bool { return slices.Contains(causes, w.Cause()) })
}

func (k *check) damagedDatabase(ctx context.Context) *detect.Damage {
	databases := []string{filepath.Join(k.runtime.root, ondisk.Database)}
	if k.cfg.Snapshotter.Enabled() {
		databases = append(databases, k.cfg.Snapshotter.Database)
	} else {
		databases = append(databases, filepath.Join(ondisk.SnapshotterRoot(k.runtime.root, ondisk.Overlay), "metadata.db"))
	}
	for _, path := range databases {
		_, err := probe(ctx, &k.probes, path, func() (none struct{}, _ error) { return none, boltfile.VerifyUnlocked(path) })
		if errors.Is(err, boltfile.ErrDamaged) {
			reason := strings.Replace(err.Error(), boltfile.ErrDamaged.Error()+": ", "", 1)
			return &detect.Damage{Path: path, Device: k.mounts.Of(path).Device.String(), Reason: reason}
		}
	}
	return nil
}

// strangerWithLock returns the process that has locked containerd's database, unless that is the runtime itself; 0 otherwise.
func (k *check) strangerWithLock(ctx context.Context, unit string) int {
	path := filepath.Join(k.runtime.root, ondisk.Database)
	mounts := k.mounts
	pid, _ := probe(ctx, &k.probes, "lock", func() (int, error) { return lockHolder(path, mounts), nil }) //nolint:errcheck // then none is known
	isRuntime := pid == k.runtime.pid || strings.Contains(readText(procFile(pid, "cgroup")), "/"+unit+".service")
	if isRuntime {
		return 0
	}
	return pid
}

// lockHolder returns the process that has an exclusive flock(2) on a file; 0 if there is none (proc_locks(5)).
func lockHolder(path string, mounts fsstats.MountTable) int {
	var file syscall.Stat_t
	if syscall.Stat(path, &file) != nil {
		return 0
	}
	device := mounts.Of(mounts.Resolve("", path)).Device
	id := fmt.Sprintf("%02x:%02x:%d", device.Major, device.Minor, file.Ino)
	for line := range strings.Lines(readText("/proc/locks")) {
		var number, lockedID string
		var pid int
		if _, err := fmt.Sscanf(line, "%s FLOCK ADVISORY WRITE %d %s", &number, &pid, &lockedID); err == nil && lockedID == id {
			return pid
		}
	}
	return 0
}

// replacedDatabase compares the file that containerd has open with the one at its path.
func (k *check) replacedDatabase(ctx context.Context) *detect.Replaced {
	r := &k.runtime
	if r.pid == 0 {
		return nil
	}
	if r.database == "" {
		r.database = node.DatabaseOpenIn(r.pid)
	}
	descriptor, root, path, mounts := r.database, rootOf(r.pid), filepath.Join(r.root, ondisk.Database), k.mounts
	replaced, _ := probe(ctx, &k.probes, "open database", func() (*detect.Replaced, error) { //nolint:errcheck // then nothing is concluded
		resolved := mounts.Resolve(root, path)
		atPath, pathErr := os.Stat(root + resolved)
		open, openErr := os.Stat(descriptor)
		name, nameErr := os.Readlink(descriptor)
		if err := errors.Join(openErr, nameErr); err != nil {
			return nil, err
		}
		isAbsent := errors.Is(pathErr, fs.ErrNotExist)
		if !isAbsent && (pathErr != nil || os.SameFile(open, atPath)) {
			return nil, pathErr
		}
		found := &detect.Replaced{OpenAs: name}
		if name == resolved { // it has neither lost its name nor got another
			found.Mountpoint = newestMountAbove(mounts, resolved)
		}
		return found, nil
	})
	return replaced
}

// newestMountAbove returns the last mount point in the table that contains a path. That mount covers the earlier ones below it.
func newestMountAbove(mounts fsstats.MountTable, path string) string {
	for _, m := range slices.Backward(mounts) {
		if fsstats.Within(path, m.Mountpoint) {
			return m.Mountpoint
		}
	}
	return ""
}
