package install

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/internal/install/disks"
	"github.com/cleave-cri/cleave/internal/snapshotter"
	"github.com/cleave-cri/cleave/proxy/unixsock"
	"github.com/cleave-cri/cleave/systemd"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

// Disks is what an install has set up of the node's disks.
type Disks struct {
	cfg   config.Config
	disks disks.Node
	// has is zero if the record can't be read.
	has present
	// failure is why containerd has not started, with the remedy.
	failure string
	// split says that the install has the split snapshotter, moved that containerd's files are on its disks, and unmoved that
	// they are not to be.
	split, moved, unmoved bool
}

// ReadDisks reads the install's records.
func ReadDisks(cfg config.Config) Disks {
	i := &Installer{cfg: cfg, node: node{cfg: cfg}, out: io.Discard}
	d := Disks{cfg: cfg, disks: i.node.disks()}
	if d.failure = d.disks.Failure(); d.failure != "" {
		if o, _ := i.outage(); o != nil && o.Cause != nil { //nolint:errcheck // then the failure says so
			d.failure += ". If the disk is lost, see `" + withoutDiskCommand + "`"
		}
	}
	d.has, _ = i.present() //nolint:errcheck // then nothing is known of the install
	if !cfg.Snapshotter.Enabled() {
		return d
	}
	current, wanted, err := d.disks.Layouts()
	d.split = d.has.splitDropIn != "" || d.has.installed && i.UnfinishedSplit()
	d.moved, d.unmoved = current != nil, err == nil && wanted == nil
	return d
}

// Stopped says why the disks keep all pods from starting, and what to run; empty if they don't. It waits some seconds for a
// split snapshotter that is silent.
func (d Disks) Stopped(ctx context.Context) string {
	if d.failure != "" || !d.split {
		return d.failure
	}
	o := snapshotter.FetchObstacle(ctx, d.cfg.Snapshotter.StatusEndpoint.Path())
	switch alive, _ := unixsock.Alive(d.cfg.Runtime.Endpoint.Path()); { //nolint:errcheck // then it is not
	case o.Cause == "", o.Root == "" && d.moved && !alive: // after a move it stops with containerd
		return ""
	case o.Root == "":
		return o.Cause + ": " + o.Remedy
	case !d.moved:
		return o.Cause + ". If its disk is not mounted, run `mount -a`. If it is empty or a copy, run `" + MoveCommand(d.cfg) + "`"
	}
	if err := d.disks.Attached(); errors.Is(err, disks.ErrNotMounted) {
		return err.Error()
	}
	return o.Cause + ". Put the disk back, or run `systemctl reboot` to go on with this one"
}

// Mismatch says how the node differs from what its install has set up, and what to do. Both are empty if it does not.
func (d Disks) Mismatch(ctx context.Context) (what, remedy string) {
	// Not in [ReadDisks], which each status calls: this takes the journal's lock for a moment.
	i := &Installer{cfg: d.cfg, out: io.Discard}
	if err := i.installer().Ready(); errors.Is(err, transaction.ErrUnfinished) {
		return unfinishedText, "before anything else, run `cleave install --yes --resume`; `cleave install` shows what else you can do"
	}
	has := d.has
	if has.layout == nil {
		return "", ""
	}
	if other := otherRoot(ctx, has.layout.Root); other != "" {
		return rootHasChanged(other, *has.layout), restoreRoot
	}
	if err := (wanted{cfg: d.cfg, layout: has.layout}).checkMode(); err != nil {
		return err.Error(), "run `cleave install --yes --mode " + string(has.mode()) + "`"
	}
	if has.mode() == config.ModeCRIO && d.cfg.Mode != config.ModeCRIO {
		return fmt.Sprintf("the configuration has mode %s, but the kubelet is installed for mode crio, and won't start again", d.cfg.Mode),
			"run `cleave install --yes`, which connects it for that mode"
	}
	return "", ""
}

const restoreRoot = "set the former root again, or run `cleave uninstall --yes` and install anew"

func rootHasChanged(now string, l disks.Layout) string {
	return fmt.Sprintf("containerd's root is %s now, but the disks are mounted into %s", now, l.Root)
}

// Weakness says what a node lacks that a new install would have, and the command that gives it that. Both are empty on any other
// node.
func (d Disks) Weakness() (lacks, command string) {
	if d.split && d.unmoved {
		return weakness(d.cfg), MoveCommand(d.cfg)
	}
	const repair = "cleave install --yes"
	has := d.has
	if has.layout == nil {
		return "", ""
	}
	if exists(has.splitDropIn) && !has.namesLayers() {
		return "without cleave in its path, the kubelet does not evict the pod that fills the disk of writable layers", repair
	}
	dropIns, _ := systemd.DisksDropIns(systemd.DiskUsers{Containerd: containerdUnit, Snapshotter: d.split}, has.program(), d.cfg.StateDir) //nolint:errcheck // then there are none
	for _, f := range dropIns {
		if now, _ := os.ReadFile(filepath.Join(systemd.AdminDir, f.Name)); !bytes.Equal(now, f.Content) { //nolint:errcheck // then it differs
			return filepath.Join(systemd.AdminDir, f.Name) + " is not as this version writes it, so containerd may not mount or release its disks", repair
		}
	}
	return "", ""
}

// Aside lists the folders with the files of containers outside Kubernetes whose records are on a disk that the node has lost.
func (d Disks) Aside() (folders []string) {
	layouts := d.disks.Left()
	if current := layoutOf(d.cfg); current != nil {
		layouts = append(layouts, *current)
	}
	for _, l := range layouts {
		folders = append(folders, l.Aside()...)
	}
	slices.Sort(folders)
	return slices.Compact(folders)
}

// ImagesUnwatched reports whether the install leaves a kubelet blind to the disk of images. It does not ask containerd. k may be nil.
func ImagesUnwatched(cfg config.Config, k *kubelet.Settings) bool {
	if k == nil || k.SeesContainerFS() || !cfg.Snapshotter.Enabled() {
		return false
	}
	has, _ := (&Installer{cfg: cfg}).present() //nolint:errcheck // then it has no drop-in
	return has.namesLayers()
}
