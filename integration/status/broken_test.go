package status

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"syscall"
	"testing"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/runtime"
)

// breakable is a node with one running pod, and containerd's root on a disk of its own.
type breakable struct {
	*fullNode
	t    *testing.T
	disk *disk.Disk
}

func startBreakable(t *testing.T, spec disk.Spec) breakable {
	t.Helper()
	need.Tools(t, "chattr", "fsfreeze", "xfs_io")
	spec.Name, spec.SizeBytes = "images", 512<<20
	n := startNode(t, node.Options{
		Disks: []disk.Spec{{Name: "node", SizeBytes: 256 << 20}, spec},
		Runtime: func(o *runtime.Options, disks map[string]*disk.Disk) {
			o.Root = filepath.Join(disks["images"].Path(), "containerd")
		},
		Configure: func(c *config.Config, disks map[string]*disk.Disk) {
			c.Filesystems.NodeFS = filepath.Join(disks["node"].Path(), "kubelet")
			c.Filesystems.Logs = filepath.Join(disks["node"].Path(), "pods")
		},
	}, func(c config.Config) (string, string) { return c.Filesystems.NodeFS, c.Filesystems.Logs })
	n.run(t.Context(), t, "idle", "exec sleep 1000")
	b := breakable{n, t, n.Disks["images"]}
	b.begins(`No disk is short\.`)
	return b
}

// sh runs a script that has the disk's mount point in $disk, the kernel's name for it in $device, and containerd's root in $root.
func (b breakable) sh(script string) {
	b.t.Helper()
	cmd := exec.CommandContext(context.WithoutCancel(b.t.Context()), "sh", "-ec", script)
	cmd.Env = append(os.Environ(), "disk="+b.disk.Path(), "device="+filepath.Base(b.disk.Device()), "root="+b.Runtime.Root())
	if out, err := cmd.CombinedOutput(); err != nil {
		b.t.Fatalf("%s: %v: %s", script, err, out)
	}
}

// begins checks the first line with the daemon and without, and returns the latter verdict. Both get one try.
func (b breakable) begins(pattern string) string {
	b.t.Helper()
	ofDaemon, err := testnode.Output(b.t.Context(), b.Cleave, "status")
	testnode.Must(b.t, err)
	matches(b.t, string(ofDaemon), "^"+pattern, "!k3s")
	verdict, err := b.alone(b.t, "status").Output()
	testnode.Must(b.t, err)
	matches(b.t, string(verdict), "^"+pattern, "!k3s")
	return string(verdict)
}

// isBroken checks that doctor fails for a reason, and what the daemon's metric says about the node's storage.
func (b breakable) isBroken(reason string, proven bool) {
	b.t.Helper()
	b.saysAlone(b.t, "doctor", fails, `\nfail .*`+reason)
	metrics, err := b.Cleave.Metrics(b.t.Context())
	testnode.Must(b.t, err)
	matches(b.t, metrics, `\ncleave_storage_broken `+map[bool]string{true: "1", false: "0"}[proven])
}

// mends runs the line of FIX that begins with a command, after which all is well.
func (b breakable) mends(verdict, command string) {
	b.t.Helper()
	b.sh(fixLine(b.t, verdict, "^"+command))
	b.begins(`No disk is short\.`)
}

const ext4Error = "echo test >/sys/fs/ext4/$device/trigger_fs_error; "

func TestReadOnlyAfterAnError(t *testing.T) {
	t.Parallel()
	b := startBreakable(t, disk.Spec{Options: []string{"errors=remount-ro"}})
	b.sh(ext4Error + "! touch $disk/new")
	verdict := b.begins(`STOP   no pod can start: /dev/loop\d+ on \S+ is read-only after an error\n`)
	matches(t, verdict, `\nFIX    kubectl cordon `, "`fsck -f /dev/loop", "!No disk is short")
	b.isBroken("read-only", true)
}

// The nearest case that may not cost the node: the same error, on a filesystem that goes on.
func TestErrorsOnADiskThatTakesWrites(t *testing.T) {
	t.Parallel()
	b := startBreakable(t, disk.Spec{Options: []string{"errors=continue"}})
	b.sh(ext4Error + `touch $disk/new; until [ "$(cat /sys/fs/ext4/$device/errors_count)" = 1 ]; do sync -f $disk; done`)
	b.begins(`A disk has filesystem errors.*\nBROKEN /dev/loop\d+ on \S+ has had 1 filesystem error`)
	b.isBroken("filesystem error", false)
}

func TestShutDown(t *testing.T) {
	t.Parallel()
	for _, fs := range []disk.FS{disk.XFS, disk.Ext4} {
		t.Run(string(fs), func(t *testing.T) {
			t.Parallel()
			b := startBreakable(t, disk.Spec{FS: fs})
			b.sh("xfs_io -x -c shutdown $disk")
			b.begins(`STOP   no pod can start: /dev/loop\d+ on \S+ has shut down or failed: .*input/output error`)
			b.isBroken("shut down", true)
		})
	}
}

func TestImmutableDirectory(t *testing.T) {
	t.Parallel()
	b := startBreakable(t, disk.Spec{})
	b.sh("chattr +i $root/io.containerd.snapshotter.v1.overlayfs/snapshots")
	verdict := b.begins(`STOP   no pod can start: \S+/snapshots is immutable`)
	b.isBroken("immutable", false)
	b.mends(verdict, "chattr")
}

func TestFrozen(t *testing.T) {
	t.Parallel()
	b := startBreakable(t, disk.Spec{})
	b.sh("fsfreeze --freeze $disk")
	started := make(chan error, 1)
	t.Cleanup(func() { b.sh("fsfreeze --unfreeze $disk || true") })
	go func() {
		_, err := b.Client.Run(t.Context(), b.PodSpec("new"))
		started <- err
	}()
	b.sh(fmt.Sprintf("timeout 60 sh -c 'until grep -qsE \"percpu_rwsem|sb_start_write\" /proc/%d/task/*/wchan; do sleep 0.1; done'", b.Runtime.PID()))
	verdict := b.begins(`STOP   no pod can start: containerd waits for a frozen filesystem: /dev/loop\d+ on ` + regexp.QuoteMeta(b.disk.Path()))
	b.isBroken("frozen", false)
	b.mends(verdict, "fsfreeze --unfreeze "+regexp.QuoteMeta(b.disk.Path()))
	testnode.Must(t, <-started)
}

// containerd is first stopped with whole databases, which may not cost the node.
func TestDamagedDatabase(t *testing.T) {
	t.Parallel()
	b := startBreakable(t, disk.Spec{})
	testnode.Must(t, b.Runtime.Stop(t.Context()))
	b.begins(`STOP   no pod can start: the container runtime is not running`)
	b.isBroken("not running", false)
	b.sh("db=$root/io.containerd.metadata.v1.bolt/meta.db; yes other | head -c $(($(stat -c %s $db) - 8192)) | dd of=$db bs=4096 seek=2 conv=notrunc")
	verdict := b.begins(`STOP   no pod can start: containerd's database \S+/meta.db is damaged`)
	matches(t, verdict, `\nFIX .* mv \S+/io.containerd.\* `)
	b.isBroken("is damaged", true)
}

func TestMountedOverARunningContainerd(t *testing.T) {
	t.Parallel()
	b := startBreakable(t, disk.Spec{})
	b.sh("mount -t tmpfs -o size=256M other $root")
	t.Cleanup(func() { b.sh("umount $root || true") })
	b.mends(b.begins(`STOP   no pod can start: a disk was mounted over containerd's files`), "umount")
}

// A server that never answers is mounted on the directory of logs.
func TestHangingLogs(t *testing.T) {
	t.Parallel()
	need.FUSE(t)
	b := startBreakable(t, disk.Spec{})
	logs := b.Cleave.Config().Filesystems.Logs
	server, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	testnode.Must(t, err)
	testnode.Must(t, syscall.Mount("remote", logs, "fuse.remote", 0, fmt.Sprintf("fd=%d,rootmode=40000,user_id=0,group_id=0,allow_other", server.Fd())))
	t.Cleanup(func() { testnode.Must(t, errors.Join(server.Close(), syscall.Unmount(logs, syscall.MNT_DETACH))) })
	b.begins(`STUCK  pods can't start or write: remote on \S+ does not answer`)
	b.isBroken("does not answer", false)
}
