package fleet

import (
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/rootfs"
)

// softThresholds let pods run on under DiskPressure. There are none for inodes, as in k3s.
const softThresholds = `evictionHard: {memory.available: 10Mi}
evictionSoft: {nodefs.available: 30%, imagefs.available: 30%}
evictionSoftGracePeriod: {nodefs.available: 1h, imagefs.available: 1h}
`

// leave is a script: `leave FOLDER MiB` fills a disk until it is that far above the threshold.
const leave = `rm -f $1/ballast; sync -f $1
fallocate -l $(df -m --output=size,avail $1 | awk -v above=$2 'END { print int($2 - $1 * .3 - above) }')M $1/ballast
`

// TestPressure: a kubelet that restarts while a threshold is met rejects its running pods, so nothing of cleave's restarts it
// then, unless the node needs that to work again.
func TestPressure(t *testing.T) {
	r := startCluster(t, map[string]disk.Spec{"/mnt/a": {SizeBytes: 512 << 20}}).release(t, "1.0.0")
	n := r.controlPlane(t)
	check(t, n.Put(rootfs.Files{
		"/usr/local/bin/cleave": {From: filepath.Join(r.run.Dir(), "1.0.0", "linux_"+runtime.GOARCH, "cleave")},
		"/opt/leave":            {Content: leave}, "/opt/thresholds": {Content: softThresholds},
	}))
	const settings, kubelet = "/var/lib/kubelet/config.yaml", "systemctl show -P MainPID kubelet"
	n.sh(t, "cat /opt/thresholds >>"+settings+"; systemctl restart kubelet")
	r.add(t, n)
	r.apply(t, "---\n{apiVersion: v1, kind: Pod, metadata: {name: bystander}, spec: {tolerations: [{operator: Exists}], "+sleeperOn(kubeadm.ControlPlaneName)[1:]+"}")
	r.kubectl(t, "wait --for=condition=Ready --timeout=3m pod/bystander")
	// refuses runs a command that has to fail, and to leave the kubelet and all files alone.
	refuses := func(t *testing.T, command string, says ...string) {
		t.Helper()
		pid, files := n.sh(t, kubelet), n.files(t)
		out, err := n.trySh(t, "if "+command+"; then false; fi")
		check(t, err)
		out = out[max(0, strings.LastIndex(out, "\ncleave: ")):]
		t.Logf("%s:%s", command, out)
		contains(t, out, append(says, "the kubelet can't be restarted now")...)
		if n.sh(t, kubelet) != pid || !slices.Equal(files, n.files(t)) {
			t.Fatalf("%s has restarted the kubelet or changed files", command)
		}
	}
	// editing changes the kubelet's file for a while, without a restart.
	editing := func(t *testing.T, sed string, while func()) {
		t.Helper()
		n.sh(t, "cp -p "+settings+" /opt/kept; sed -i '"+sed+"' "+settings)
		defer n.sh(t, "cp -p /opt/kept "+settings)
		while()
	}

	t.Run("a disk is short", func(t *testing.T) {
		n.sh(t, "sh /opt/leave /srv -100")
		refuses(t, "cleave install", "DiskPressure", "cleave prune")
		refuses(t, "cleave install --yes", "DiskPressure", "cleave prune", "Nothing was changed")
		contains(t, n.sh(t, "cleave install --ignore-pressure"), "Note: a restarted kubelet would have DiskPressure")
		contains(t, n.sh(t, "cleave doctor || true"), "warn  kubelet restart", "only then write mergeDefaultEvictionSettings")
		n.sh(t, "cleave install --mode observe; cleave install --redirect") // neither restarts the kubelet
	})
	t.Run("the kubelet restarts with containerd", func(t *testing.T) {
		const dropIns = "/run/systemd/system/kubelet.service.d"
		n.sh(t, "mkdir "+dropIns+`; printf '[Unit]\nRequires=containerd.service\n' >`+dropIns+"/eks.conf; systemctl daemon-reload")
		defer n.sh(t, "rm -r "+dropIns+"; systemctl daemon-reload")
		refuses(t, "cleave install --redirect --yes", "DiskPressure")
	})
	t.Run("cleave's own files would make it short", func(t *testing.T) {
		n.sh(t, "sh /opt/leave /srv 20")
		refuses(t, "cleave install --yes", "cleave needs up to")
		n.sh(t, "sh /opt/leave /srv 60; cleave install")
	})
	n.sh(t, "rm /srv/ballast")
	t.Run("thresholds that only the next kubelet has", func(t *testing.T) {
		for threshold, condition := range map[string]string{"memory.available: 99.9%": "MemoryPressure", "pid.available: 1G": "PIDPressure", "nodefs.inodesFree: 99.9%": "DiskPressure"} {
			editing(t, "s/memory.available: 10Mi/"+threshold+"/", func() { refuses(t, "cleave install --yes", condition) })
		}
	})
	t.Run("the new disk of images is short", func(t *testing.T) {
		n.sh(t, `mkdir -p /mnt/a/images /srv/containers /etc/cleave
printf 'version: 1\nsnapshotter: {imageRoot: /mnt/a/images, containerRoot: /srv/containers}\n' >/etc/cleave/config.yaml`)
		defer n.sh(t, "rm -r /etc/cleave")
		n.sh(t, "cleave snapshotter init; cleave install --snapshotter split; sh /opt/leave /mnt/a -20")
		refuses(t, "cleave install --snapshotter split --yes", "imagefs.available", "/mnt/a")
	})
	t.Run("the disk fills during the install", func(t *testing.T) {
		const dropIns = "/run/systemd/system/cleave.service.d"
		n.sh(t, "mkdir "+dropIns+`; printf '[Service]\nExecStartPre=+/bin/sh /opt/leave /srv -100\n' >`+dropIns+"/fill.conf")
		defer n.sh(t, "rm -r "+dropIns+"; systemctl daemon-reload")
		refuses(t, "cleave install --yes", "all files are restored")
	})
	part(t, "the roll-out waits for room", func(t *testing.T) {
		n.sh(t, "sh /opt/leave /srv 110") // less than two copies of the program and the state files
		pid := n.sh(t, kubelet)
		const critical = ",priorityClassName=system-node-critical" // no other pod starts under DiskPressure
		r.helm(t, "install", "1.0.0", "mode=cri"+critical)
		contains(t, r.says(t, "is blocked", "rollout"), "copy cleave to the node", "DiskPressure", "30%", "cleave prune", "is not stopped")
		if files := n.sh(t, "ls -A /var/lib/cleave/rollout"); files != "" {
			t.Errorf("the pod has written to the node: %s", files)
		}
		if n.sh(t, kubelet) != pid {
			t.Error("the kubelet was restarted")
		}
		n.sh(t, "rm /srv/ballast")
		r.rolledOut(t)
		n.sh(t, kubeletUsesCleave)
		// The same image needs no copy, but another mode restarts the kubelet.
		n.sh(t, "sh /opt/leave /srv -100")
		pid = n.sh(t, kubelet)
		r.helm(t, "upgrade", "1.0.0", "mode=observe"+critical)
		contains(t, r.says(t, "is blocked", "rollout"), "the kubelet can't be restarted now", "DiskPressure", "is not stopped")
		if n.sh(t, kubelet) != pid {
			t.Error("the kubelet was restarted for another mode")
		}
		// The condition outlasts the shortage. The chart's role may not read nodes.
		r.helm(t, "upgrade", "1.0.0", "mode=cri"+critical)
		r.kubectl(t, "create rolebinding viewer -n cleave --role=cleave-viewer --user=viewer")
		r.kubectl(t, "wait --for=condition=DiskPressure --timeout=1m node/"+n.Name)
		r.says(t, " SHORT ", "--as", "viewer")
		r.rolledOut(t)
		n.sh(t, "rm /srv/ballast")
		r.says(t, "  DiskPressure", "--as", "viewer")
		contains(t, r.says(t, "NODE   has DiskPressure since", n.Name), " after 60 min", "\nLOOK ")
		r.do(t, "helm", "uninstall", "cleave", "-n", "cleave")
	})
	t.Run("an uninstall and a mend", func(t *testing.T) {
		n.sh(t, "sh /opt/leave /srv -100")
		refuses(t, "cleave uninstall --yes", "DiskPressure")
		editing(t, "s,cleave/cleave.sock,containerd/containerd.sock,", func() { refuses(t, "cleave install --yes", "DiskPressure") })
	})
	if got := r.kubectl(t, "get pod bystander -o jsonpath={.status.phase},{.status.containerStatuses[0].restartCount}"); got != "Running,0" {
		t.Errorf("the bystander's phase and restarts: %s", got)
	}
	t.Run("a kubelet that is down or cut off is repaired", func(t *testing.T) {
		n.sh(t, "systemctl stop cleave.socket cleave.service")
		contains(t, n.sh(t, "cleave uninstall"), "goes ahead although")
		contains(t, n.sh(t, "systemctl stop kubelet; cleave uninstall --yes"), "Done.")
	})
}
