package cluster_test

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// Patterns for causes that several ways have.
const (
	readOnlyCause  = `(?i)read-only`
	shutDownCause  = `(?i)shut down|I/O error|input/output error`
	hangCause      = `(?i)frozen|hangs|(does not|doesn't) (answer|take)|takes no writes`
	mountOverCause = `(?i)mounted over|beneath|hides|hidden`
	damagedCause   = `(?i)damaged|corrupt`
)

// both returns a pattern for a text that matches two patterns, in any order.
func both(a, b string) string { return fmt.Sprintf("(%[1]s).*(%[2]s)|(%[2]s).*(%[1]s)", a, b) }

// knownWays are the ways that cleave's findings were made for.
func knownWays() []way {
	return slices.Concat(failingDiskWays(), hangingWays(), mountWays(), fullWays(), containerdWays(), twoDiskWays(), otherWays())
}

func failingDiskWays() []way {
	reset := (*brokenNode).reset
	return []way{{
		name: "root-read-only", breaks: ext4Error("/"),
		cause: readOnlyCause, condition: corev1.ConditionTrue, undo: reset,
	}, {
		name: "containerd-read-only", disks: diskAt(containerdDir, ext4Disk()), breaks: ext4Error(containerdDir),
		cause: readOnlyCause, condition: corev1.ConditionTrue, undo: reset,
	}, {
		name: "kubelet-remounted-ro", disks: diskAt(kubeletDir, ext4Disk()), breaks: onNode("mount -o remount,ro " + kubeletDir),
		cause: readOnlyCause, condition: corev1.ConditionTrue, undo: onNode("mount -o remount,rw " + kubeletDir),
	}, {
		name: "logs-read-only", disks: diskAt("/var/log", ext4Disk()), breaks: ext4Error("/var/log"),
		cause: both(readOnlyCause, "logs?"), condition: corev1.ConditionTrue, undo: reset,
	}, {
		name: "xfs-containerd-shut-down", disks: diskAt(containerdDir, xfsDisk()), breaks: shutDown(containerdDir),
		cause: shutDownCause, condition: corev1.ConditionTrue, undo: reset,
	}, {
		name: "xfs-kubelet-shut-down", disks: diskAt(kubeletDir, xfsDisk()), breaks: shutDown(kubeletDir),
		cause: shutDownCause, condition: corev1.ConditionTrue, undo: reset,
	}, {
		name: "ext4-containerd-shut-down", disks: diskAt(containerdDir, ext4Disk()), breaks: shutDown(containerdDir),
		cause: shutDownCause, condition: corev1.ConditionTrue, undo: reset,
	}, {
		name: "root-shut-down", breaks: shutDown("/"),
		cause: shutDownCause, condition: corev1.ConditionTrue, undo: reset,
	}, {
		name: "ext4-errors", disks: diskAt(containerdDir, ext4Disk("-e", "continue")), breaks: ext4Error(containerdDir),
		harmless: true, cause: `(?i)\berrors?\b`, condition: corev1.ConditionFalse, check: findsWithoutAlarm,
	}}
}

func hangingWays() []way {
	return []way{{
		name: "containerd-frozen", disks: diskAt(containerdDir, ext4Disk()), breaks: freeze(containerdDir),
		cause: hangCause, condition: corev1.ConditionFalse, undo: endHang, check: blamesDisk(containerdDir),
	}, {
		name: "root-frozen", breaks: freeze("/"),
		cause: hangCause, condition: corev1.ConditionFalse, undo: endHang, check: blamesDisk("/"),
	}, {
		name: "logs-hang", breaks: mountHanging("/var/log/pods"),
		cause: both(hangCause, "logs?"), condition: corev1.ConditionFalse, undo: inTurn(endHang, onNode("umount --lazy /var/log/pods")),
	}}
}

func mountWays() []way {
	const (
		notMountedCause = `(?i)not mounted|missing`
		needsDisk       = `mkdir /etc/systemd/system/containerd.service.d
			printf '[Unit]\nAssertPathIsMountPoint=` + containerdDir + `\n' >/etc/systemd/system/containerd.service.d/disk.conf; systemctl daemon-reload`
		// The registry does not have this name, as none has that of a machine image's own pause image.
		preloadPause = `ctr -n k8s.io images tag images.test/sandbox:1 images.test/preloaded/pause:1
			sed -i s,images.test/sandbox:1,images.test/preloaded/pause:1, /etc/containerd/config.toml`
	)
	onOwnDisk := inTurn(unmountSpare(containerdDir), onNode("systemctl stop containerd; rm -r "+containerdDir+"/*; mount "+containerdDir+"; systemctl start containerd"))
	loseDisk := onNode(stopNode + "umount --lazy " + containerdDir + startNode)
	return []way{{
		// An unmounted disk proves no fault, and without containerd the node is NotReady anyway.
		name: "not-mounted", disks: diskAt(spareDir, ext4Disk()), prepare: inTurn(onOwnDisk, onNode(needsDisk)), breaks: loseDisk,
		cause: both(notMountedCause, containerdDir), condition: corev1.ConditionFalse, undo: onNode("mount " + containerdDir + startNode),
	}, {
		// containerd starts anew on the root disk.
		name: "not-mounted-unnoticed", disks: diskAt(spareDir, ext4Disk()), prepare: onOwnDisk, breaks: loseDisk,
		harmless: true, cause: both(notMountedCause, containerdDir), condition: corev1.ConditionFalse, check: findsWithoutAlarm,
	}, {
		name: "mounted-over-pause", disks: diskAt(spareDir, xfsDisk()),
		breaks: inTurn(onNode(preloadPause), unmountSpare(containerdDir), onNode(stopNode+"mount "+containerdDir+startNode)),
		cause:  mountOverCause, condition: corev1.ConditionFalse,
	}, {
		name: "mounted-over-running", disks: diskAt(spareDir, xfsDisk()),
		breaks: inTurn(unmountSpare(containerdDir), onNode("mount "+containerdDir)),
		cause:  mountOverCause, condition: corev1.ConditionFalse, undo: onNode("sed -i '$d' /etc/fstab; umount " + containerdDir),
	}}
}

func fullWays() []way {
	const dump, spool = "/srv/export/dump.bin", containerdDir + "/spool"
	return []way{{
		name: "no-byte-free", breaks: fillUp(dump),
		cause: `/srv/export`, condition: corev1.ConditionFalse, undo: deleteAndResume(dump), needsOwner: true,
	}, {
		name: "no-inode-free", disks: diskAt(containerdDir, ext4Disk("-N", "4096")),
		breaks: onNode("mkdir " + spool + "; cd " + spool + "; seq $(df --output=iavail . | tail -1) | xargs touch"),
		cause:  `(?i)inodes`, condition: corev1.ConditionFalse, undo: deleteAndResume(spool), needsOwner: true,
	}, {
		name: "run-full", breaks: inTurn(onNode("mount -o remount,size=100M /run"), fillUp("/run/export/dump.bin")),
		cause: `/run\b`, condition: corev1.ConditionFalse, undo: onNode("rm -r /run/export"), needsOwner: true,
	}, {
		name: "restart-on-full-disk", breaks: inTurn(fillUp(dump), onNode("timeout 30 systemctl restart containerd || true")),
		cause:     `(?i)containerd[^\n]*(lost|down|not answer|not running|does not (list|know))`,
		condition: corev1.ConditionFalse, undo: deleteAndResume(dump), needsOwner: true, recovered: residentRunsOnce,
	}}
}

func containerdWays() []way {
	const (
		snapshots      = containerdDir + "/io.containerd.snapshotter.v1.overlayfs/snapshots"
		useSnapshotter = "[plugins.'io.containerd.cri.v1.images']\nsnapshotter = 'stargz'\n"
		deadProxy      = "[proxy_plugins.stargz]\ntype = 'snapshot'\naddress = '/run/containerd-stargz-grpc/containerd-stargz-grpc.sock'"
	)
	useOverlayfs := onNode(`sed -i "s/^snapshotter = .*/snapshotter = 'overlayfs'/; /^\[proxy_plugins/,\$d" /etc/containerd/config.toml; systemctl restart containerd`)
	return []way{{
		name: "corrupt-meta-db", breaks: corrupt(containerdDir + "/io.containerd.metadata.v1.bolt/meta.db"),
		cause: both(damagedCause, `meta\.db`), condition: corev1.ConditionTrue,
	}, {
		name: "corrupt-snapshotter-db", breaks: corrupt(overlayfsDir + "/metadata.db"),
		cause: both(damagedCause, `metadata\.db`), condition: corev1.ConditionTrue,
	}, {
		name: "containerd-stopped", breaks: onNode("systemctl stop containerd"),
		cause: `(?i)containerd[^\n]*(not running|stopped|down)`, condition: corev1.ConditionFalse, undo: onNode("systemctl start containerd"),
	}, {
		name: "containerd-sigstop", breaks: onNode("systemctl kill --kill-whom=main --signal=STOP containerd"),
		cause: `(?i)containerd[^\n]*(not answer|hangs|stopped)`, condition: corev1.ConditionFalse,
		undo: onNode("systemctl kill --kill-whom=main --signal=CONT containerd"),
	}, {
		name: "snapshotter-missing", breaks: configureContainerd(useSnapshotter),
		cause: both("snapshotter", "stargz"), condition: corev1.ConditionFalse, undo: useOverlayfs, needsOwner: true,
	}, {
		name: "snapshotter-dead", breaks: configureContainerd(useSnapshotter + deadProxy),
		cause: both("snapshotter", "stargz"), condition: corev1.ConditionFalse, undo: useOverlayfs,
	}, {
		name: "snapshots-immutable", breaks: onNode("chattr +i " + snapshots),
		cause: `(?i)immutable`, condition: corev1.ConditionFalse, undo: onNode("chattr -i " + snapshots),
	}}
}

// twoDiskWays damage a database where containerd's root has mounts, so that its directories can't be moved.
func twoDiskWays() []way {
	const mainDatabase = containerdDir + "/io.containerd.metadata.v1.bolt/meta.db"
	moved := func(flags string) action { return onNode("cleave install --yes --images " + spareDir + flags) }
	mountSnapshots := whileStopped("cp -a " + overlayfsDir + " " + spareDir + "/overlayfs\n" +
		"echo '" + spareDir + "/overlayfs " + overlayfsDir + " none bind' >>/etc/fstab; mount " + overlayfsDir)
	second := diskAt(spareDir, ext4Disk())
	return []way{{
		name: "dedicated-corrupt-db", disks: second, breaks: inTurn(moved(" --containers "+spareDir), corrupt(mainDatabase)),
		cause: both(damagedCause, `meta\.db`), condition: corev1.ConditionTrue,
	}, {
		name: "split-corrupt-db", disks: second,
		breaks: inTurn(moved(""), overwrite("/var/lib/cleave/snapshotter/metadata.db"), onNode("systemctl kill --signal=KILL cleave-snapshotter")),
		cause:  both(damagedCause, `metadata\.db`), condition: corev1.ConditionTrue,
	}, {
		name: "own-mount-corrupt-db", disks: second, breaks: inTurn(mountSnapshots, corrupt(mainDatabase)),
		cause: both(damagedCause, `meta\.db`), condition: corev1.ConditionTrue,
	}}
}

func otherWays() []way {
	return []way{{
		name: "pause-not-executable", breaks: whileStopped("find " + overlayfsDir + "/snapshots -type f -exec chmod a-x {} +"),
		cause: `permission denied`, condition: corev1.ConditionFalse,
		undo: onNode("find " + overlayfsDir + "/snapshots -type f -exec chmod a+x {} +"),
	}, {
		name: "runc-missing", breaks: onNode("mv $(command -v runc) /var/tmp"),
		cause: `runc`, condition: corev1.ConditionFalse, undo: onNode("cp /var/tmp/runc /usr/local/bin"),
	}, {
		name: "pods-immutable", breaks: onNode("chattr +i " + kubeletDir + "/pods"),
		cause: `(?i)immutable`, condition: corev1.ConditionFalse, undo: onNode("chattr -i " + kubeletDir + "/pods"),
	}, {
		name: "no-cni", breaks: onNode("mv /etc/cni/net.d/10-pods.conflist /var/tmp"),
		cause: `(?i)network`, condition: corev1.ConditionFalse, check: blamesNoStorage, undo: onNode("cp /var/tmp/10-pods.conflist /etc/cni/net.d"),
	}, {
		// The kubelet's heartbeats have to fail for 30 s.
		name: "cut-off", breaks: inTurn(routeToAPIServer("add"), onNode("sleep 45")),
		cause: `API server`, check: blamesNoStorage, undo: routeToAPIServer("del"),
	}, {
		name: "kubelet-fails", breaks: onNode("echo KUBELET_EXTRA_ARGS=--container-runtime=remote >/etc/default/kubelet; systemctl restart kubelet"),
		cause: both("kubelet", "unknown flag"), condition: corev1.ConditionFalse,
		undo: onNode("echo KUBELET_EXTRA_ARGS= >/etc/default/kubelet; systemctl restart kubelet"), needsOwner: true,
	}}
}

// findsWithoutAlarm checks that a node on which pods run has a finding, and does not claim that they can't start.
func findsWithoutAlarm(n *brokenNode, answer nodeAnswer) {
	if len(answer.findings) == 0 {
		n.t.Error("the JSON has no finding")
	}
	if regexp.MustCompile(`^STOP|can't start|no pod can`).MatchString(answer.firstLine()) {
		n.t.Errorf("the judge has started, but the first line is: %s", answer.firstLine())
	}
}

// blamesDisk checks that the verdict names the device at a mountpoint, and not only a service that waits for it.
func blamesDisk(mountpoint string) func(*brokenNode, nodeAnswer) {
	return func(n *brokenNode, answer nodeAnswer) {
		device := n.Disk(mountpoint).Device()
		if !regexp.MustCompile(device + `\b`).MatchString(answer.firstLine()) {
			n.t.Errorf("the first line does not name %s", device)
		}
	}
}

// blamesNoStorage checks that the verdict is one line, and that no disk is called broken.
func blamesNoStorage(n *brokenNode, answer nodeAnswer) {
	if strings.Contains(answer.verdict(), "\n") {
		n.t.Error("the verdict has more than one line")
	}
	for _, f := range answer.findings {
		if f.Broken {
			n.t.Errorf("storage is called broken: %s", f.Summary)
		}
	}
}

// residentRunsOnce returns an error unless containerd knows a container of the resident pod, and that pod has one process.
func residentRunsOnce(n *brokenNode) error {
	const count = `echo $(crictl ps -q --label io.kubernetes.pod.name=resident | wc -l) containers, $(pgrep -cxf '` + residentSleep + `') processes`
	if found := n.out(count); found != "1 containers, 1 processes" {
		return fmt.Errorf("the pod that ran before the break has %s", found)
	}
	return nil
}
