package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/internal/install/addresses"
	"github.com/cleave-cri/cleave/internal/install/disks"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
	"github.com/cleave-cri/cleave/systemd"
	"github.com/cleave-cri/cleave/systemd/install"
	"github.com/cleave-cri/cleave/systemd/install/endpoint"
)

const (
	// followerPrefix begins the name of the transient unit that ends with a disk's mount.
	followerPrefix = "cleave-on-"
	// addressesTimeout bounds by how much releasing addresses delays containerd's start.
	addressesTimeout = 30 * time.Second
	// snapshotterStopTimeout bounds by how much the split snapshotter's end delays containerd's.
	snapshotterStopTimeout = 10 * time.Second
)

// MountDisks is [disks.Node.Attach] under systemd.
func MountDisks(ctx context.Context, stateDir string, out io.Writer) error {
	d := disks.Node{StateDir: stateDir, Out: out, StopSnapshotter: stopSnapshotter, OtherRoot: otherRoot, StartDependents: startDependents}
	err := d.Attach(ctx)
	forContainerd := serviceOf(os.Getpid()) == containerdUnit
	if errors.Is(err, disks.ErrNotMounted) && forContainerd {
		startMounts(ctx, d)
	}
	if err != nil {
		return err
	}
	// None of the rest is a reason to keep containerd from starting.
	failed := freeLater(ctx, d)
	if forContainerd {
		failed = errors.Join(failed, followMounts(ctx, d), holdDisk(ctx, d), releaseAddresses(ctx, d))
	}
	if failed != nil {
		fmt.Fprintln(out, failed)
	}
	return nil
}

// DetachDisks is [disks.Node.Detach] under systemd.
func DetachDisks(ctx context.Context, stateDir string) (err error) {
	if serviceOf(os.Getpid()) == containerdUnit {
		err = endSnapshotterNow(ctx)
	}
	return errors.Join(err, disks.Node{StateDir: stateDir}.Detach())
}

// endSnapshotterNow ends a split snapshotter that systemd is going to stop after containerd. `systemctl stop containerd` does not
// wait for that, and the disks would still be busy when it returns.
func endSnapshotterNow(ctx context.Context) error {
	p, err := properties(ctx, systemd.SnapshotterService, "ActiveState", "Job", "MainPID")
	if stopsNext := p["ActiveState"] == "active" && p["Job"] != ""; err != nil || !stopsNext {
		return err
	}
	if _, err := systemctl(ctx, "kill", "--kill-who=main", systemd.SnapshotterService); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, snapshotterStopTimeout)
	defer cancel()
	for exists(filepath.Join("/proc", p["MainPID"])) {
		if !wait.For(ctx, 10*time.Millisecond, nil) {
			return errors.New("the split snapshotter has not ended yet, and keeps its disks busy")
		}
	}
	return nil
}

// startMounts has systemd mount the disks that it knows of. containerd's next try finds them.
func startMounts(ctx context.Context, d disks.Node) {
	if current, _, err := d.Layouts(); err == nil && current != nil {
		for _, mountpoint := range current.Mountpoints() {
			_, _ = systemctl(ctx, install.VerbStart, "--no-block", mountpoint) //nolint:errcheck // the error of the try says what to mount
		}
	}
}

// followMounts starts a unit for each disk that runs [DetachDisks] when the disk is unmounted. Otherwise the mounts in
// containerd's root would keep it in use. Without a layout it stops those units.
func followMounts(ctx context.Context, d disks.Node) error {
	current, _, err := d.Layouts()
	if err != nil {
		return err
	}
	if current == nil {
		_, err := systemctl(ctx, install.VerbStop, "--no-block", followerPrefix+"*")
		return err
	}
	program, err := os.Executable()
	if err != nil {
		return err
	}
	for _, mountpoint := range current.Mountpoints() {
		p, err := properties(ctx, mountpoint, "Id", "ActiveState")
		if err != nil {
			return err
		}
		unit := followerPrefix + strings.TrimSuffix(p["Id"], ".mount") + ".service"
		if p["ActiveState"] != "active" || started(ctx, unit) {
			continue
		}
		detach := fmt.Sprintf("ExecStop=-%s %s --detach --state-dir=%s", program, systemd.DisksCommand, d.StateDir)
		if err := startBound(ctx, unit, "End cleave's mounts with "+mountpoint, p["Id"], "--remain-after-exit", "--property="+detach, "/bin/true"); err != nil {
			return err
		}
	}
	return nil
}

// holdDisk starts a unit that keeps a file open on the one disk of a layout while containerd runs, so that unmounting it is refused.
// containerd has its files open through other mounts. The split snapshotter holds its disks itself.
func holdDisk(ctx context.Context, d disks.Node) error {
	const unit = followerPrefix + "containerd.service"
	current, _, err := d.Layouts()
	if err != nil || current == nil || current.Split() {
		return err
	}
	if p, err := properties(ctx, unit, "LoadState"); err != nil || p["LoadState"] == "loaded" { // it restarts with containerd
		return err
	}
	return startBound(ctx, unit, "Keep "+current.Images.Folder+" busy while containerd runs", containerdUnit,
		"--property=StandardInput=file:"+current.Images.MarkerFile(), "/bin/sleep", "infinity")
}

// startBound is [startTransient] for a unit that ends with another.
func startBound(ctx context.Context, unit, description, boundTo string, args ...string) error {
	binding := []string{"--property=BindsTo=" + boundTo, "--property=After=" + boundTo}
	return startTransient(ctx, unit, description, append(binding, args...)...)
}

// startTransient starts a unit that has no file. args are further options, and the command.
func startTransient(ctx context.Context, unit, description string, args ...string) error {
	options := []string{"--quiet", "--no-block", "--collect", "--unit=" + unit, "--description=" + description}
	if out, err := exec.CommandContext(ctx, "systemd-run", append(options, args...)...).CombinedOutput(); err != nil {
		return fmt.Errorf("start %s: %w: %s", unit, err, trimmed(out))
	}
	return nil
}

// otherRoot is [disks.Node.OtherRoot].
func otherRoot(ctx context.Context, root string) string {
	places, err := node{}.containerdPlaces(ctx, ctdconfig.Target{})
	if err != nil || !filepath.IsAbs(places.Root) || resolved(places.Root) == resolved(root) {
		return ""
	}
	return places.Root
}

// resolved is a path without links, as far as it exists.
func resolved(path string) string {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		return target
	}
	return filepath.Clean(path)
}

// releaseAddresses releases those of the sandboxes that containerd has no record of, as after a disk has come back empty.
func releaseAddresses(ctx context.Context, d disks.Node) error {
	current, _, err := d.Layouts()
	if err != nil || current == nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, addressesTimeout)
	defer cancel()
	known := func() ([]string, error) {
		if other := otherRoot(ctx, current.Root); other != "" {
			return nil, fmt.Errorf("no addresses were released: containerd's root is %s now", other)
		}
		return current.IDs()
	}
	pods, err := addresses.Node{Known: known, PluginDirs: func() ([]string, error) {
		places, err := node{}.containerdPlaces(ctx, ctdconfig.Target{})
		return places.PluginDirs, err
	}}.Release(ctx)
	if len(pods) > 0 {
		fmt.Fprintln(d.Out, "released the addresses of forgotten sandboxes:", named(pods))
	}
	return err
}

// startDependents starts the enabled units that systemd has given up on at this boot: a kubelet that requires containerd, and a
// cleave that requires the mount. The pass-through has taken its place, which shows the kubelet no disks.
func startDependents(ctx context.Context) error {
	found, _ := endpoint.Find("/") //nolint:errcheck // then it has the usual name
	for _, unit := range []string{systemd.Service, cmp.Or(found.Service, "kubelet.service")} {
		p, err := properties(ctx, unit, "UnitFileState", "ActiveEnterTimestampMonotonic")
		if err == nil && p["UnitFileState"] == "enabled" && p["ActiveEnterTimestampMonotonic"] == "0" {
			_, err = systemctl(ctx, install.VerbStart, "--no-block", unit)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
