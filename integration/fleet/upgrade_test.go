package fleet

import (
	"fmt"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/rootfs"
)

// The versions of TestUpgrade. The last release is built from its own sources, the two others from this checkout.
const lastRelease, nextRelease, laterRelease = "0.1.0", "1.0.0", "1.0.1"

// splitCluster is a cluster whose nodes the last release has split.
type splitCluster struct {
	charted
	// sources has the files of the last release.
	sources string
}

// TestUpgrade takes nodes that the last release has split to this checkout and back: one by apt, and two by helm. One of these is
// short of space when it goes back.
func TestUpgrade(t *testing.T) {
	disks := map[string]disk.Spec{"/mnt/a": {SizeBytes: 2 << 30}}
	c := splitCluster{charted: startCluster(t, disks).release(t, nextRelease, laterRelease), sources: t.TempDir()}
	c.buildLastRelease(t)
	packaged := c.boot(t, kubeadm.NodeOptions{Name: "packaged", Disks: disks})
	fleet := []*node{c.controlPlane(t), c.boot(t, kubeadm.NodeOptions{Name: "worker", Disks: disks})}
	c.add(t, fleet[0], fleet[1], packaged)

	t.Run("apt", func(t *testing.T) { c.upgradeByApt(t, packaged) })
	t.Run("helm", func(t *testing.T) { c.upgradeByHelm(t, fleet[0], fleet[1]) })
}

// buildLastRelease puts the package, the image and the chart of the last release beside those of this checkout.
func (c splitCluster) buildLastRelease(t *testing.T) {
	t.Helper()
	releases := bin.Releases()
	check(t, bin.Sources(t.Context(), releases[len(releases)-1], c.sources))
	c.makeIn(t, c.sources, "release", "VERSION="+lastRelease)
	shell{run: c.run}.do(t, "sh", "-ec", fmt.Sprintf("cd %s/dist/release; cp *_image.tar cleave-*.tgz %s", c.sources, c.releases))
}

// makeIn runs a target of a checkout's Makefile, for this machine only.
func (c splitCluster) makeIn(t *testing.T, dir string, args ...string) {
	t.Helper()
	command := []string{"make", "-s", "-C", dir, "ARCHITECTURES=" + runtime.GOARCH, "KINDS=deb", "SYSTEMS=linux"}
	shell{run: c.run}.do(t, append(command, args...)...)
}

// putPackage copies the deb that a checkout has built to a node.
func putPackage(t *testing.T, n *node, from, to string) {
	t.Helper()
	found, err := filepath.Glob(from + "/dist/packages/*.deb")
	if err != nil || len(found) != 1 {
		t.Fatalf("the packages of %s are %q: %v", from, found, err)
	}
	check(t, n.Put(rootfs.Files{to: {From: found[0]}}))
}

// startResident starts a pod that has to outlast all changes, and returns a check that no container of the node has restarted.
func (c splitCluster) startResident(t *testing.T, n *node) (undisturbed func(*testing.T)) {
	t.Helper()
	c.apply(t, fmt.Sprintf("{apiVersion: v1, kind: Pod, metadata: {name: on-%s}, spec: {tolerations: [{operator: Exists}], %s}", n.Name, sleeperOn(n.Name)[1:]))
	c.kubectl(t, "wait --for=condition=Ready --timeout=3m pod/on-"+n.Name)
	const containers = "crictl ps --quiet --name '^(app|etcd|kube-.*)$' | sort"
	before := n.sh(t, containers)
	return func(t *testing.T) {
		t.Helper()
		if now := n.sh(t, containers); now != before {
			t.Errorf("the containers of %s were\n%s\nand are\n%s", n.Name, before, now)
		}
	}
}

// serves waits until a version answers on a node, and checks that the kubelet uses it and sees two disks.
func (c splitCluster) serves(t *testing.T, n *node, version string) {
	t.Helper()
	n.until(t, version+" answers", fmt.Sprintf(`cleave status -o json | grep '"version": "%s"'`+"\n%s", version, kubeletUsesCleave))
	await(t, "the kubelet of "+n.Name+" has a summary", func() error {
		_, err := c.tryKubectl(t, "get --raw /api/v1/nodes/"+n.Name+"/proxy/stats/summary")
		return err
	})
	c.seesTwoDisks(t, n, 2)
}

func (c splitCluster) upgradeByApt(t *testing.T, n *node) {
	c.makeIn(t, checkout, "packages", "VERSION="+nextRelease)
	putPackage(t, n, c.sources, "/opt/last.deb")
	putPackage(t, n, checkout, "/opt/next.deb")
	n.sh(t, "apt-get install --yes /opt/last.deb; cleave install --images /mnt/a --yes")
	undisturbed := c.startResident(t, n)
	works := func(version string) {
		t.Helper()
		c.serves(t, n, version)
		c.startsPod(t, n, splitContainers)
		undisturbed(t)
	}
	works(lastRelease)

	n.sh(t, "apt-get install --yes /opt/next.deb")
	works(nextRelease)
	contains(t, n.sh(t, "cleave doctor || true"), "cleave install --yes")
	n.sh(t, "cleave install --yes")
	works(nextRelease)
	n.until(t, "doctor is silent", "cleave doctor >/tmp/doctor || true; cat /tmp/doctor; ! grep -qiE '^(warn|fail)' /tmp/doctor")

	n.sh(t, "apt-get install --yes --allow-downgrades /opt/last.deb")
	works(lastRelease)
}

func (c splitCluster) upgradeByHelm(t *testing.T, controlPlane, worker *node) {
	fleet := []*node{controlPlane, worker}
	check(t, worker.Put(rootfs.Files{"/opt/leave": {Content: leave}, "/opt/thresholds": {Content: softThresholds}}))
	worker.sh(t, "cat /opt/thresholds >>/var/lib/kubelet/config.yaml; systemctl restart kubelet")
	c.kubectl(t, "label node "+controlPlane.Name+" "+worker.Name+" cleave=yes")
	// Only a critical pod starts under DiskPressure.
	c.helm(t, "install", lastRelease, "nodeSelector.cleave=yes,mode=crio,roots.images=/mnt/a,priorityClassName=system-node-critical")
	c.rolledOut(t)
	undisturbed := []func(*testing.T){c.startResident(t, controlPlane), c.startResident(t, worker)}
	const kubelet = "systemctl show -P MainPID kubelet"
	kubeletBefore := worker.sh(t, kubelet)
	allServe := func(version string) {
		t.Helper()
		c.rolledOut(t)
		for i, n := range fleet {
			c.serves(t, n, version)
			undisturbed[i](t)
		}
		if worker.sh(t, kubelet) != kubeletBefore {
			t.Errorf("the kubelet has restarted on the way to %s", version)
		}
	}
	rollBack := func(revision string) {
		t.Helper()
		c.do(t, strings.Fields("helm rollback -n cleave cleave "+revision)...)
	}

	c.helm(t, "upgrade --reset-then-reuse-values", nextRelease, "")
	allServe(nextRelease)
	c.startsPod(t, worker, splitContainers)

	worker.sh(t, "sh /opt/leave /srv -100")
	c.kubectl(t, "wait --for=condition=DiskPressure --timeout=2m node/"+worker.Name)
	c.helm(t, "upgrade --reset-then-reuse-values", laterRelease, "")
	contains(t, c.says(t, "worker is blocked", "rollout"), "copy cleave to the node", "DiskPressure")
	c.serves(t, worker, nextRelease)

	// The program that makes a change is that of the new image, so each version's rule for a short disk has one turn.
	rollBack("1")
	allServe(lastRelease)
	c.startsPod(t, controlPlane, splitContainers)
	rollBack("2")
	allServe(nextRelease)
}
