package integration

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	leasesapi "github.com/containerd/containerd/api/services/leases/v1"
	"google.golang.org/grpc/metadata"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/internal/snapshotter"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/pod"
	"github.com/cleave-cri/cleave/lab/runtime"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
)

// leakBytes is the allowed difference between before and after: ext4's folders never shrink, xfs
// frees late.
const leakBytes = 256 << 10

// splitNode is a node whose containerd was moved to the split snapshotter as the documentation
// describes.
type splitNode struct {
	*testnode.Node
	cfg  config.Config
	file string // cleave's configuration
	log  string

	cmd *exec.Cmd
	end chan struct{} // closed when cmd has ended

	// offered is the socket for containerd as a service manager would hold it, nil if the
	// snapshotter creates its own.
	offered *os.File
}

// startSplit makes the node and starts the snapshotter. unpacks is containerd's
// max_concurrent_unpacks.
func startSplit(t *testing.T, kind disk.FS, unpacks int) *splitNode {
	t.Helper()
	n := prepareSplit(t, kind)
	n.migrate(bounded(t), t, unpacks)
	return n
}

// prepareSplit makes a node on overlayfs whose containerd reads drop-in files, and cleave's
// configuration for it.
func prepareSplit(t *testing.T, kind disk.FS) *splitNode {
	t.Helper()
	n := &splitNode{}
	n.Node = testnode.Start(t, node.Options{Disks: twoDisks(kind), Runtime: func(o *runtime.Options, _ map[string]*disk.Disk) {
		o.Imports = []string{filepath.Join(o.Dir, "conf.d", "*.toml")}
	}})
	dir := filepath.Join(n.Run.Dir(), "split")
	n.cfg = config.Default()
	n.cfg.StateDir = filepath.Join(dir, "state")
	n.cfg.Runtime.Endpoint = config.Endpoint(n.Runtime.Socket())
	n.cfg.Snapshotter.ImageRoot = filepath.Join(n.Disks["images"].Path(), "layers")
	n.cfg.Snapshotter.ContainerRoot = filepath.Join(n.Disks["containers"].Path(), "writable")
	n.cfg.Snapshotter.Database = filepath.Join(dir, "db", "metadata.db")
	n.cfg.Snapshotter.Endpoint = config.Endpoint(filepath.Join(dir, "s.sock"))
	n.cfg.Snapshotter.StatusEndpoint = config.Endpoint(filepath.Join(dir, "t.sock"))
	n.file, n.log = filepath.Join(dir, "config.yaml"), filepath.Join(dir, "log")
	for _, folder := range []string{dir, n.cfg.Snapshotter.ImageRoot, n.cfg.Snapshotter.ContainerRoot} {
		if err := os.Mkdir(folder, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	n.writeConfig(t)
	return n
}

// migrate follows the steps of the documentation.
func (n *splitNode) migrate(ctx context.Context, t *testing.T, unpacks int) {
	t.Helper()
	n.cleave(ctx, t, "snapshotter", "init")
	n.moveOver(ctx, t, unpacks)
}

// moveOver does the steps after the creation of the roots.
func (n *splitNode) moveOver(ctx context.Context, t *testing.T, unpacks int) {
	t.Helper()
	n.useIn(ctx, t, n.Runtime, unpacks)
	n.start(ctx, t)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the snapshotter's log:\n%s", runtime.Tail(n.log, 60))
		}
	})
	if err := n.Runtime.Restart(ctx); err != nil {
		t.Fatal(err)
	}
	n.waitPoked(ctx, t)
}

func (n *splitNode) writeConfig(t *testing.T) {
	t.Helper()
	text, err := n.cfg.YAML()
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(n.file, text, 0o600); err != nil {
		t.Fatal(err)
	}
}

// useIn installs the drop-in file for a containerd's configuration.
func (n *splitNode) useIn(ctx context.Context, t *testing.T, c *runtime.Containerd, unpacks int) {
	t.Helper()
	containerd, err := bin.Path(ctx, "containerd")
	if err != nil {
		t.Fatal(err)
	}
	n.cleave(ctx, t, "containerd-config", "--write", "--containerd", containerd, "--containerd-config", c.ConfigFile(), "--max-concurrent-unpacks", fmt.Sprint(unpacks))
}

// cleave runs a command with the node's configuration, and fails the test if the command fails.
func (n *splitNode) cleave(ctx context.Context, t *testing.T, args ...string) string {
	t.Helper()
	out, err := exec.CommandContext(ctx, cleave.Path(t), append(args, "--config", n.file)...).CombinedOutput()
	if err != nil {
		t.Fatalf("cleave %v: %v\n%s", args, err, out)
	}
	return string(out)
}

// start starts the snapshotter's process and waits until it answers.
func (n *splitNode) start(ctx context.Context, t *testing.T) {
	t.Helper()
	log, err := os.OpenFile(n.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close() //nolint:errcheck // the process has its own
	cmd := exec.Command(cleave.Path(t), "snapshotter", "--config", n.file)
	if n.offered != nil {
		// The process has to be named in its environment (sd_listen_fds(3)).
		cmd = exec.Command("/bin/sh", append([]string{"-c", `LISTEN_FDS=1 LISTEN_PID=$$ exec "$0" "$@"`}, cmd.Args...)...)
		cmd.ExtraFiles = []*os.File{n.offered}
	}
	cmd.Env, cmd.Stdout, cmd.Stderr = n.Run.Env(), log, log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	end := make(chan struct{})
	go func() { _ = cmd.Wait(); close(end) }() //nolint:errcheck // how it ended is in its log
	n.cmd, n.end = cmd, end
	t.Cleanup(func() { n.signal(t, cmd, end, syscall.SIGTERM) })
	eventually(ctx, t, "the snapshotter's start", func() (string, bool) {
		select {
		case <-end:
			t.Fatalf("the snapshotter ended at its start:\n%s", runtime.Tail(n.log, 20))
		default:
		}
		s, err := snapshotter.FetchStatus(ctx, n.cfg.Snapshotter.StatusEndpoint.Path())
		return fmt.Sprint(err), err == nil && s.PID == cmd.Process.Pid
	})
}

// signal ends the process and waits for it.
func (n *splitNode) signal(t *testing.T, cmd *exec.Cmd, end chan struct{}, sig syscall.Signal) {
	t.Helper()
	select {
	case <-end:
		return
	default:
	}
	if err := cmd.Process.Signal(sig); err != nil {
		t.Error(err)
	}
	select {
	case <-end:
	case <-time.After(patience):
		t.Errorf("the snapshotter does not end after %v:\n%s", sig, runtime.Tail(n.log, 20))
		return
	}
	if sig == syscall.SIGTERM && cmd.ProcessState.ExitCode() != 0 {
		t.Errorf("the snapshotter ended with %v:\n%s", cmd.ProcessState, runtime.Tail(n.log, 20))
	}
	if text, err := os.ReadFile(n.log); err != nil || strings.Contains(string(text), "DATA RACE") {
		t.Errorf("data race in the snapshotter (%v):\n%s", err, text)
	}
}

func (n *splitNode) stop(t *testing.T, sig syscall.Signal) {
	t.Helper()
	n.signal(t, n.cmd, n.end, sig)
}

func (n *splitNode) status(ctx context.Context, t *testing.T) snapshotter.Status {
	t.Helper()
	s, err := snapshotter.FetchStatus(ctx, n.cfg.Snapshotter.StatusEndpoint.Path())
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// waitPoked waits until the snapshotter knows containerd, which has then cleaned up.
func (n *splitNode) waitPoked(ctx context.Context, t *testing.T) {
	t.Helper()
	eventually(ctx, t, "the poke", func() (string, bool) {
		c := n.status(ctx, t).Containerd
		return fmt.Sprintf("%+v", c), c.PokedAt != nil && int(c.PID) == n.Runtime.PID()
	})
}

// collect makes containerd tell the snapshotter which snapshots were removed.
func (n *splitNode) collect(ctx context.Context, t *testing.T) {
	t.Helper()
	if err := snapshot.NewStore(n.Client.Conn(), n.cfg.Runtime.Namespace).Poke(ctx, ctdconfig.Snapshotter); err != nil {
		t.Fatal(err)
	}
}

// collectWithout makes containerd collect while the snapshotter creates nothing, so that it can't
// be poked: the synchronous deletion of a lease waits for a collection.
func (n *splitNode) collectWithout(ctx context.Context, t *testing.T) {
	t.Helper()
	ctx = metadata.AppendToOutgoingContext(ctx, "containerd-namespace", n.cfg.Runtime.Namespace)
	leases := leasesapi.NewLeasesClient(n.Client.Conn())
	lease, err := leases.Create(ctx, &leasesapi.CreateRequest{ID: "collect"})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := leases.Delete(ctx, &leasesapi.DeleteRequest{ID: lease.GetLease().GetID(), Sync: true}); err != nil {
		t.Fatal(err)
	}
}

// usedBytes is df's figure for a disk, after a sync.
func usedBytes(t *testing.T, d *disk.Disk) int64 {
	t.Helper()
	testnode.Must(t, d.Sync(t.Context()))
	s := testnode.SpaceOf(t, d.Path())
	return s.CapacityBytes - s.FreeBytes
}

// waitFreed waits until the usage of a disk is at most leakBytes above a figure.
func waitFreed(ctx context.Context, t *testing.T, d *disk.Disk, before int64) {
	t.Helper()
	eventually(ctx, t, "the space of "+d.Path()+" to come back", func() (string, bool) {
		now := usedBytes(t, d)
		return fmt.Sprintf("%d bytes, %d before", now, before), now <= before+leakBytes
	})
}

// writer runs a pod with a container that has written this many MiB.
func (n *splitNode) writer(ctx context.Context, t *testing.T, name string, mib int) (*pod.Pod, string) {
	t.Helper()
	p, id := n.StartPod(ctx, t, name, "exec sleep 100000")
	if _, err := n.Client.Exec(ctx, id, "dd", "if=/dev/zero", "of=/big", "bs=1M", fmt.Sprintf("count=%d", mib)); err != nil {
		t.Fatal(err)
	}
	return p, id
}

// checkOffline runs `cleave snapshotter check`, which refuses to run beside the snapshotter and
// must find no errors after its end.
func (n *splitNode) checkOffline(ctx context.Context, t *testing.T) {
	t.Helper()
	out, err := exec.CommandContext(ctx, cleave.Path(t), "snapshotter", "check", "--config", n.file).CombinedOutput()
	if err == nil {
		t.Errorf("check is not refused while the snapshotter runs:\n%s", out)
	}
	n.stop(t, syscall.SIGTERM)
	if out := n.cleave(ctx, t, "snapshotter", "check", "--repair"); !strings.Contains(out, "all is as it should be") {
		t.Errorf("check says:\n%s", out)
	}
}

// folders lists the folders in both roots.
func (n *splitNode) folders(t *testing.T) []string {
	t.Helper()
	var out []string
	for _, root := range []string{n.cfg.Snapshotter.ImageRoot, n.cfg.Snapshotter.ContainerRoot} {
		entries, err := filepath.Glob(filepath.Join(root, "snapshots", "*"))
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, entries...)
	}
	return out
}
