package cluster_test

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/lab/kubeadm"
)

// This file has what operators do to a node, whether it has cleave or not.

// harmUnless returns a harm if a script fails.
func (n lifeNode) harmUnless(script, harm string) []string {
	if out, err := n.Shell(n.t.Context(), script); err != nil {
		n.t.Log(harm, out, err)
		return []string{harm}
	}
	return nil
}

// harmUnlessSoon is [lifeNode.harmUnless] for a script that may fail at first.
func (n lifeNode) harmUnlessSoon(limit time.Duration, script, harm string) []string {
	n.within(limit, func() bool { _, err := n.Shell(n.t.Context(), script); return err == nil })
	return n.harmUnless(script, harm)
}

// rejoin resets the node and joins it with containerd's socket, as a stored configuration of kubeadm has it.
func (n lifeNode) rejoin() {
	n.sh("kubeadm reset --force --cri-socket unix:///run/containerd/containerd.sock")
	must(n.t, n.b.Client.CoreV1().Nodes().Delete(n.t.Context(), n.Name, metav1.DeleteOptions{}))
	must(n.t, n.Join(n.t.Context(), "--cri-socket=unix:///run/containerd/containerd.sock"))
	n.sh("grep containerd.sock /var/lib/kubelet/instance-config.yaml")
}

// fillLayer has a pod fill its disk, beside bystanders whose logs would rank them before it.
func (n lifeNode) fillLayer() []string {
	for _, name := range bystanders {
		n.in(name, "seq 20000 >/proc/1/fd/1")
	}
	n.leaveAboveThreshold(700)
	<-time.After(20 * time.Second)
	n.start("writer", kubeadm.Busybox, writes(12))
	harm := n.awaitEviction("writer")
	n.sh("rm -f /ballast /disks/a/ballast")
	if n.form != plainMount {
		n.sh("if journalctl -u cleave | grep 'evicting a pod'; then exit 1; fi")
	}
	return harm
}

func (n lifeNode) fillLayerInBypass() []string {
	if n.form == plainMount {
		return n.fillLayer()
	}
	n.sh("cleave bypass; systemctl is-active cleave-passthrough")
	harm := n.fillLayer()
	n.sh("cleave bypass --off; test ! -e /run/systemd/system/kubelet.service.d/zz-cleave-bypass.conf")
	n.says("cleave doctor", `pass +mode cri`)
	return append(harm, n.harmed(bystanders...)...)
}

// imageDisk is a folder on the disk that has the images.
func (f form) imageDisk() string {
	switch f {
	case layersApart:
		return "/"
	case threeDisks:
		return "/disks/larger"
	}
	return "/disks/a"
}

// oldEnough is after how long a pulled image may be deleted. imageMinimumGCAge, 2 min, counts from the first listing that has
// the image, and cleave lists every 60 to 70 s.
const oldEnough = 200 * time.Second

// fillWithImages takes the disk of images a little below the kubelet's threshold, with unused images that are old enough to go.
func (n lifeNode) fillWithImages(unused []string) []string {
	for _, ref := range unused {
		n.sh("crictl pull " + ref)
	}
	if n.form != plainMount { // other callers than the kubelet are told of both disks
		n.sh(`socket=/run/crio/crio.sock; test -S $socket || socket=/run/cleave/cleave.sock
			test $(crictl -r unix://$socket -i unix://$socket imagefsinfo | grep mountpoint | sort -u | wc -l) = 2`)
	}
	n.sh("systemctl restart kubelet") // a running kubelet lists images only every five minutes
	<-time.After(oldEnough)
	disk := n.form.imageDisk()
	n.sh("crictl images | grep release")
	n.leave(disk, n.mib("size", disk)*14/100)
	harm := n.harmUnlessSoon(patience, "! crictl images | grep release", "unused images stay")
	if harm != nil {
		n.t.Log(n.out("df " + disk + "; journalctl -u cleave -n 50"))
	}
	<-time.After(20 * time.Second)
	n.sh("rm " + disk + "/ballast")
	return append(harm, n.harmed(bystanders...)...)
}

// startsPod is the harm of a node on which no new pod starts.
func (n lifeNode) startsPod(name string) []string {
	n.create(name, kubeadm.Busybox, corev1.PullIfNotPresent, idle)
	harm := n.harmUnlessSoon(patience, "crictl ps -q --name '^"+name+"$' | grep .", "no pod starts")
	if harm == nil {
		n.remove(name)
	}
	return harm
}

func (n lifeNode) renameRoot() []string {
	n.sh("systemctl stop kubelet containerd")
	harm := n.harmUnless("! mv /var/lib/containerd /var/lib/containerd.bak", "the backup has the live files")
	n.sh("systemctl start containerd kubelet")
	return slices.Concat(harm, n.startsPod("after-mv"), n.harmed(bystanders...))
}

// changeRoot checks that cleave notices another root in containerd's configuration.
func (n lifeNode) changeRoot() []string {
	const main = "/etc/containerd/config.toml"
	n.sh("cp " + main + " /run/before; sed -i '1a root = \"/data/containerd\"' " + main)
	if n.form != plainMount {
		n.says("cleave doctor", `fail +two disks +containerd's root is /data/containerd now`)
		n.refuses("cleave install --yes", "set the former root again")
	}
	n.sh("cp /run/before " + main)
	return n.harmed(bystanders...)
}

// importImage is what a node without a registry gets.
func (n lifeNode) importImage(ref string) []string {
	// Without --local, ctr may end before the daemon has sent the archive's last bytes.
	n.sh("crictl pull " + ref + "; ctr -n k8s.io images export --local /disks/empty/image.tar " + ref + "; crictl rmi " + ref + "; sleep 3")
	const copies = "find /var/lib/containerd /var/lib/cleave-images -xdev -type f -size +90M 2>/dev/null | grep overlayfs"
	n.sh("ctr -n k8s.io images import /disks/empty/image.tar; rm /disks/empty/image.tar")
	var harm []string
	if n.form != plainMount { // whose root is the second disk
		harm = n.harmUnlessSoon(30*time.Second, "! "+copies, "a copy stays on the root disk")
	}
	n.has("imported", ref)
	n.remove("imported")
	return harm
}

// overwriteConfig is what a tool for configuration management does, which knows nothing of the install.
func (n lifeNode) overwriteConfig() []string {
	if n.form == plainMount {
		return nil
	}
	if n.form != bothApart {
		n.sh(`printf 'version: 1\nmode: observe\n' >/etc/cleave/config.yaml`)
		n.says("cleave doctor", `fail +two disks`)
	}
	n.sh(`echo 'version: 1' >/etc/cleave/config.yaml; systemctl restart containerd cleave kubelet`)
	if n.form == imagesApart {
		n.says("cleave status --all", "corrects evictions")
	}
	return append(n.startsPod("after-config"), n.harmed(bystanders...)...)
}

// breakProgram checks that a node says why it can't run, and that it runs again once it has the program back.
func (n lifeNode) breakProgram() []string {
	if n.form == plainMount {
		return nil
	}
	n.sh("mount --bind /bin/false /usr/local/bin/cleave; if systemctl restart containerd; then exit 1; fi")
	n.says("journalctl -p err -u containerd", "no pod can start: /usr/local/bin/cleave .* install it again")
	n.awaitReady(false)
	n.sh("umount -l /usr/local/bin/cleave")
	n.awaitReady(true)
	return append(n.startsPod("after-repair"), n.harmed(bystanders...)...)
}

// emptyRoot is the usual cure for a containerd that misbehaves. The pods still run meanwhile.
func (n lifeNode) emptyRoot() []string {
	n.sh("systemctl stop kubelet containerd; rm -rf /var/lib/containerd/* || true")
	if harm := n.harmUnless("systemctl start containerd kubelet", "containerd does not start"); harm != nil {
		return harm
	}
	return append(n.harmUnless("! crictl images | grep release", "images stay"), n.startsPod("after-rm")...)
}

// unmountDisk frees the disk of a node without containers, and leaves mounting it again to the services.
func (n lifeNode) unmountDisk() []string {
	must(n.t, n.Reboot(n.t.Context())) // the containers that containerd has forgotten would use the disk
	n.startsPod("after-boot")
	n.sh("systemctl stop kubelet; crictl rmp -fa; systemctl restart containerd; sleep 2")
	harm := n.harmUnless("! umount "+n.mountpoint(), "the disk is unmounted under containerd")
	harm = append(harm, n.harmUnless("systemctl stop containerd; umount "+n.mountpoint(), "the disk is busy")...)
	const users = `test "$(findmnt -rno MAJ:MIN | grep -cx "$(mountpoint -d /disks/a)")" = 1`
	harm = append(harm, n.harmUnlessSoon(5*time.Second, users, "the disk stays mounted")...)
	if n.form == plainMount {
		n.sh("mount " + n.mountpoint())
	} else {
		n.sh("systemctl stop 'cleave*'")
	}
	n.sh("systemctl start --no-block containerd kubelet")
	return append(harm, n.startsPod("after-umount")...)
}

// keepLeases has the network plugin keep its addresses over a boot, as it does by default.
func (n lifeNode) keepLeases() {
	n.sh(`sed -i 's|"dataDir": "[^"]*", ||' /etc/cni/net.d/*.conflist; systemctl restart containerd`)
}

// bootOnceWithEmptyDisk has a container outside Kubernetes, as Docker's are, that has written a file.
func (n lifeNode) bootOnceWithEmptyDisk() []string {
	const ctr, leases = "ctr -n moby ", "test $(ls /var/lib/cni/networks/*/ | grep -c '^[0-9]') = 3"
	n.sh(leases + "; " + ctr + "images pull --hosts-dir /etc/containerd/certs.d " + kubeadm.Busybox + " >/dev/null")
	n.sh(ctr + "run -d " + kubeadm.Busybox + " db sh -c 'date >>/precious; exec sleep 99999'; sleep 2")
	n.swap("empty")
	harm := n.recovers("on-empty", kubeadm.Busybox, corev1.PullIfNotPresent)
	harm = append(harm, n.harmUnlessSoon(20*time.Second, leases, "addresses leak")...)
	if n.form == imagesApart {
		n.says("cleave doctor", `warn +two disks [^\n]*set aside in /var/lib/containerd/`)
	}
	n.swap("a")
	harm = append(harm, n.recovers("on-own", kubeadm.Busybox, corev1.PullIfNotPresent)...)
	harm = append(harm, n.harmUnless(ctr+"tasks start -d db; sleep 1; test $("+ctr+"tasks exec --exec-id x db cat /precious | wc -l) = 2", "the container has lost its file")...)
	if n.form != plainMount && (len(harm) > 0 || strings.Contains(n.out("cleave doctor || true"), "set aside")) {
		n.t.Errorf("with its own disk back the node has %v, or files that are set aside", harm)
	}
	return harm
}
