package cluster_test

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

const overlayfsDir = containerdDir + "/io.containerd.snapshotter.v1.overlayfs"

// reportedWays come from public reports. They and their patterns were chosen without a look at cleave's findings.
func reportedWays() []way {
	return slices.Concat(lostStateWays(), unfitFilesystemWays(), obstacleWays())
}

// whileStopped runs a script while containerd, the kubelet and the pods are stopped.
func whileStopped(script string) action { return onNode(stopNode + script + startNode) }

// lostStateWays take away a part of what containerd or the kubelet keeps on disk, as a power cut or a cleanup by hand does.
// The disk itself is sound, so the condition may be either.
func lostStateWays() []way {
	const lost = `missing|gone|deleted|removed|lost|no such file|not found|not exist`
	emptyRoot := whileStopped("rm -r " + containerdDir + "/*")
	return []way{{
		// https://github.com/containerd/containerd/issues/3369
		name: "layers-deleted", breaks: onNode("rm -r " + overlayfsDir + "/snapshots/*"),
		cause: `(?i)failed to stat parent|` + both(`snapshots/|\b(layers?|snapshots?)\b`, lost), undo: emptyRoot,
	}, {
		// https://github.com/containerd/containerd/issues/3671
		name: "snapshotter-db-lost", breaks: whileStopped("rm " + overlayfsDir + "/metadata.db"),
		cause: `(?i)missing parent|metadata\.db|` + both(`snapshot`, `not exist|not found|database`), undo: emptyRoot,
	}, {
		// https://github.com/containerd/containerd/issues/9115
		name: "layer-files-empty", breaks: whileStopped("find " + overlayfsDir + "/snapshots -type f -exec truncate --size=0 {} +"),
		cause: `(?i)exec format error|` + both(`\b(images?|layers?|snapshots?)\b`, `\bempty\b|zero|\b0 bytes|truncated|damaged|corrupt`), undo: emptyRoot,
	}, {
		// https://github.com/containerd/containerd/issues/10457
		name: "blobs-missing", breaks: whileStopped("rm " + containerdDir + "/io.containerd.content.v1.content/blobs/sha256/*"),
		cause: `(?i)` + both(`blob|content (store|digest)`, lost), undo: emptyRoot,
	}, {
		// https://github.com/kubernetes/kubernetes/issues/135711, where the file has its earlier name.
		name: "checkpoint-garbled", breaks: whileStopped(`printf '"}' >>` + kubeletDir + "/allocated_pods_state"),
		cause: `(?i)allocated_pods_state|checkpoint`, needsOwner: true,
		undo: onNode("rm -f " + kubeletDir + "/allocated_pods_state; systemctl restart kubelet"),
	}}
}

// unfitFilesystemWays put containerd's root, with all that is in it, on a filesystem that can't hold writable layers.
func unfitFilesystemWays() []way {
	const (
		mountOverlay = "mkdir -p /srv/live/{lower,upper,work}; mv " + containerdDir + "/* /srv/live/lower\n" +
			"mount -t overlay -o lowerdir=/srv/live/lower,upperdir=/srv/live/upper,workdir=/srv/live/work overlay " + containerdDir
		moveToSpare = stopNode + "mv " + containerdDir + "/* " + spareDir
	)
	backToRootDisk := whileStopped("umount --lazy " + containerdDir + `; sed -i '\,` + containerdDir + `,d' /etc/fstab || true`)
	return []way{{
		// https://github.com/containerd/containerd/issues/2071
		name: "root-on-overlay", breaks: whileStopped(mountOverlay),
		cause: `(?i)\b(on|is) (an? )?overlay|as (an )?upper|mount.*invalid argument`, undo: backToRootDisk, needsOwner: true,
	}, {
		// https://github.com/k3s-io/k3s/issues/495 has an xfs with ftype=0, which new kernels refuse. This ext4 lacks the same.
		name: "no-d-type", disks: diskAt(spareDir, ext4Disk("-O", "^filetype")),
		breaks: inTurn(onNode(moveToSpare), unmountSpare(containerdDir), onNode("mount "+containerdDir+startNode)),
		cause:  `(?i)d_type|ftype|file ?types?\b`, undo: backToRootDisk, needsOwner: true,
	}}
}

// obstacleWays damage nothing, so the condition must stay false.
func obstacleWays() []way {
	const (
		oldLog           = "/var/log/archive/syslog.1"
		secondContainerd = `systemctl stop containerd
			cat >/var/tmp/second.toml <<-END
			version = 3
			state = '/run/second'
			disabled_plugins = ['io.containerd.grpc.v1.cri', 'io.containerd.nri.v1.nri']
			grpc.address = '/run/second/containerd.sock'
			END
			systemd-run --unit=second --service-type=notify containerd --config /var/tmp/second.toml
			systemctl start --no-block containerd`
	)
	return []way{{
		// https://github.com/containerd/containerd/issues/3478
		name: "meta-db-locked", breaks: onNode(secondContainerd),
		cause: `(?i)\block(s|ed)?\b|boltdb open|(second|other) containerd`, condition: corev1.ConditionFalse,
		undo: onNode("systemctl stop second || true"), needsOwner: true,
	}, {
		// https://github.com/kubernetes/kubernetes/issues/74496. The kubelet would free the first judge's log later.
		name: "logs-full", disks: diskAt("/var/log", ext4Disk()), breaks: inTurn(onNode("rm -rf /var/log/pods/*_judge-* /var/log/containers/judge-*"), fillUp(oldLog)),
		cause: `(?i)` + both(`/var/log|\blogs\b`, `\bfull\b|no space|used up|\b0 ?B`), condition: corev1.ConditionFalse,
		undo: onNode("rm -f " + oldLog), needsOwner: true,
	}, {
		// https://github.com/kubernetes/kubernetes/issues/103110
		name: "no-resolv-conf", breaks: onNode("mv /etc/resolv.conf /var/tmp"),
		cause: `resolv\.conf`, condition: corev1.ConditionFalse, check: blamesNoStorage,
		undo: onNode("cp /var/tmp/resolv.conf /etc"), needsOwner: true,
	}}
}
