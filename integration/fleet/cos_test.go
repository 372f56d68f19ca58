package fleet

import (
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/kubeadm"
)

// gkeAdmission has the API server refuse critical pods in a namespace without a quota for them, as GKE's does.
const gkeAdmission = `apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins:
  - name: ResourceQuota
    configuration:
      apiVersion: apiserver.config.k8s.io/v1
      kind: ResourceQuotaConfiguration
      limitedResources:
        - resource: pods
          matchScopes: [{scopeName: PriorityClass, operator: In, values: [system-node-critical, system-cluster-critical]}]
`

const statefulPartition = "/mnt/stateful_partition"

// cosMounts is a script that gives a node the mounts of Container-Optimized OS.
const cosMounts = `systemctl stop containerd
mkdir -p /var/lib/kubelet /usr/libexec/kubernetes/kubelet-plugins/volume/exec /opt/nri/plugins
cp -a /var ` + statefulPartition + `
mount --bind ` + statefulPartition + `/var /var
for folder in /var/lib/containerd /var/lib/kubelet; do mount --bind $folder $folder; done
mount -t tmpfs tmpfs /tmp
mkdir /tmp/etc /tmp/work
mount -t overlay -o lowerdir=/etc,upperdir=/tmp/etc,workdir=/tmp/work overlay /etc
for folder in ` + statefulPartition + ` /var /tmp /dev/shm /run; do mount -o remount,bind,noexec $folder; done
mount -o remount,bind,ro /
systemctl start containerd`

// bootCOS boots a node with those mounts.
func (c *cluster) bootCOS(t *testing.T) *node {
	t.Helper()
	n := c.boot(t, kubeadm.NodeOptions{Name: "cos", Disks: map[string]disk.Spec{statefulPartition: {SizeBytes: 4 << 30}}})
	n.sh(t, cosMounts)
	return n
}

// cosFiles adds to [node.files] the names on all writable filesystems, apart from what the node itself keeps for any pod.
func (n *node) cosFiles(t *testing.T) []string {
	t.Helper()
	const ofPods = `/var/lib/(containerd|cni|kubelet/(pods|image_manager))|/var/log/(pods|containers)|/run/(containerd|cni-ipam|netns|systemd|log|mount)`
	names := n.sh(t, "find /var /var/lib/kubelet /run /tmp /dev/shm -xdev -regextype egrep -regex '"+ofPods+"' -prune -o -print | sort")
	return append(n.files(t), strings.Split(names, "\n")...)
}

// testLostFolders has `cleave install` plan on nodes with the program at /opt/cleave, each time in a mount namespace of its own.
func testLostFolders(t *testing.T, cos, usual *node) {
	t.Helper()
	const overlay = `mkdir /mnt/up /mnt/work; mount -t overlay -o lowerdir=$over,upperdir=/mnt/up,workdir=/mnt/work overlay $over; `
	const inMemory, install = "mount -t tmpfs tmpfs /mnt; ", "/opt/cleave install"
	const asInGuide = "mkdir -p /run/tools && mount -t tmpfs -o mode=755 tmpfs /run/tools; cp /opt/cleave /run/tools; /run/tools/cleave"
	for name, tc := range map[string]struct {
		on           *node
		script, says string
	}{
		"COS":                     {cos, install, "proxy=false"},
		"the one file on COS":     {cos, asInGuide, "No disk is short"},
		"the program in memory":   {usual, asInGuide + " install", "lost at a reboot"},
		"an overlay on a disk":    {usual, "over=/etc; " + overlay + install, "--yes"},
		"an overlay in memory":    {usual, "over=/etc; " + inMemory + overlay + install, "/etc/systemd/system is in memory"},
		"its upper layer is gone": {usual, "over=/etc; mount --bind /dev/shm /mnt; " + overlay + "umount /mnt; " + install, "/etc/systemd/system is in memory"},
		"the kubelet's folder":    {usual, "over=/var/lib/kubelet; " + inMemory + overlay + install, "/var/lib/kubelet is in memory"},
		"the install's record":    {usual, "over=/var/lib; " + inMemory + overlay + install, "/var/lib/cleave is in memory"},
	} {
		if out := tc.on.sh(t, "unshare --mount sh -ec '"+tc.script+"' || true"); !strings.Contains(out, tc.says) {
			t.Errorf("%s: %q is missing in:\n%s", name, tc.says, out)
		}
	}
}
