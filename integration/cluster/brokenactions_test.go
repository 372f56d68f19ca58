package cluster_test

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"

	"github.com/cleave-cri/cleave/lab/disk"
)

const (
	containerdDir = "/var/lib/containerd"
	kubeletDir    = "/var/lib/kubelet"
	// spareDir is where a node gets a disk that a way mounts elsewhere.
	spareDir = "/mnt/spare"

	// stopNode ends the services and the pods, as a boot does.
	stopNode = "systemctl stop kubelet containerd kubepods.slice\n"
	// startNode does not wait, since containerd may fail.
	startNode = "\nsystemctl start --no-block containerd kubelet"
)

// ext4Disk returns a disk that turns read-only at its first error, unless the arguments for mkfs say otherwise.
func ext4Disk(mkfsArgs ...string) disk.Spec {
	return disk.Spec{SizeBytes: 1 << 30, MkfsArgs: append([]string{"-m", "0", "-e", "remount-ro"}, mkfsArgs...)}
}

func xfsDisk() disk.Spec { return disk.Spec{SizeBytes: 1 << 30, FS: disk.XFS} }

func diskAt(mountpoint string, spec disk.Spec) map[string]disk.Spec {
	return map[string]disk.Spec{mountpoint: spec}
}

// onNode runs a script of bash on the node.
func onNode(script string) action { return func(n *brokenNode) { n.sh(script) } }

// inTurn runs actions one after the other.
func inTurn(actions ...action) action {
	return func(n *brokenNode) {
		for _, do := range actions {
			do(n)
		}
	}
}

// ext4State is the directory in /sys of the ext4 disk that was made for a mountpoint.
func (n *brokenNode) ext4State(mountpoint string) string {
	return "/sys/fs/ext4/" + filepath.Base(n.Disk(mountpoint).Device())
}

// ext4Error reports an error to the ext4 disk at a mountpoint.
func ext4Error(mountpoint string) action {
	return func(n *brokenNode) {
		must(n.t, n.Disk(mountpoint).Sync(n.t.Context()))
		must(n.t, os.WriteFile(n.ext4State(mountpoint)+"/trigger_fs_error", []byte("test\n"), 0o200))
	}
}

// shutDown shuts down the ext4 or xfs at a mountpoint, as the kernel does when it loses the device.
func shutDown(mountpoint string) action {
	return func(n *brokenNode) {
		must(n.t, n.Disk(mountpoint).Sync(n.t.Context()))
		_, _, err := outputOf(exec.CommandContext(n.t.Context(), "xfs_io", "-x", "-c", "shutdown", n.Disk(mountpoint).Path()))
		must(n.t, err)
	}
}

// freeze freezes the disk at a mountpoint. A process of the host thaws it when its input ends, and so even if
// the test is killed: no process that waits for a frozen filesystem can be ended.
func freeze(mountpoint string) action {
	return func(n *brokenNode) {
		const script = `fsfreeze --freeze "$0" || exit; trap '' PIPE; echo frozen; read _; fsfreeze --unfreeze "$0" || true`
		cmd := exec.CommandContext(context.WithoutCancel(n.t.Context()), "sh", "-c", script, n.Disk(mountpoint).Path())
		cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
		input, err := cmd.StdinPipe()
		must(n.t, err)
		output, err := cmd.StdoutPipe()
		must(n.t, err)
		must(n.t, cmd.Start())
		n.release = sync.OnceFunc(func() {
			must(n.t, input.Close())
			must(n.t, cmd.Wait())
		})
		if !bufio.NewScanner(output).Scan() {
			n.t.Fatal("fsfreeze has failed for ", mountpoint)
		}
	}
}

// mountHanging mounts a FUSE filesystem whose server never answers. Only the node sees it.
func mountHanging(dir string) action {
	return func(n *brokenNode) {
		server, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
		must(n.t, err)
		n.release = sync.OnceFunc(func() { must(n.t, server.Close()) })
		cmd := n.Command(n.t.Context(), "mount", "--internal-only", "--no-canonicalize", "--no-mtab", "-t", "fuse.remote",
			"-o", "fd=3,rootmode=40000,user_id=0,group_id=0,allow_other", "remote", dir)
		cmd.ExtraFiles = []*os.File{server}
		_, _, err = outputOf(cmd)
		must(n.t, err)
	}
}

// endHang thaws the disk of freeze, or ends the server of mountHanging.
func endHang(n *brokenNode) { n.release() }

// unmountSpare makes the disk at spareDir one that the node has as a device, but has not mounted. The node's
// /etc/fstab gets a line that mounts it at dir.
func unmountSpare(dir string) action {
	return func(n *brokenNode) {
		spare := n.Disk(spareDir)
		n.sh(fmt.Sprintf(`mknod %[1]s b $(mountpoint -d %[2]s | tr : ' '); umount %[2]s
			mkdir -p %[3]s; echo '%[1]s %[3]s %[4]s defaults,nofail 0 2' >>/etc/fstab`, spare.Device(), spareDir, dir, spare.FS()))
	}
}

// overwrite gives a database other bytes behind its first two pages, as a power cut may.
func overwrite(database string) action {
	return onNode("db=" + database + `
		head -c $(($(stat -c %s $db) - 8192)) /dev/zero | tr '\0' x | dd of=$db bs=4096 seek=2 conv=notrunc status=none`)
}

// corrupt overwrites a database while containerd is stopped.
func corrupt(database string) action {
	return inTurn(onNode(stopNode), overwrite(database), onNode(startNode))
}

// fillUp takes the last byte of a filesystem with one file.
func fillUp(file string) action {
	return onNode("file=" + file + `; mkdir -p ${file%/*}
		fallocate -l $(($(df -m --output=avail ${file%/*} | tail -1) - 2))M $file
		for _ in 1 2 3; do dd if=/dev/zero bs=4k status=none >>$file || sync -f $file; done`)
}

// deleteAndResume deletes what has filled a disk. The kubelet's restart ends DiskPressure at once.
func deleteAndResume(path string) action {
	return onNode("rm -r " + path + "; systemctl restart kubelet")
}

// configureContainerd restarts containerd with more configuration.
func configureContainerd(toml string) action {
	return onNode("cat >>/etc/containerd/config.toml <<'END'\n" + toml + "\nEND\nsystemctl restart containerd")
}

// routeToAPIServer adds or deletes a route that rejects all packets for the control plane.
func routeToAPIServer(verb string) action {
	return func(n *brokenNode) { n.sh("ip route " + verb + " prohibit " + n.b.ControlPlane.Address) }
}
