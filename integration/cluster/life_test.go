package cluster_test

import (
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/semaphore"
	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/rootfs"
)

// An event is something that happens to a node's disks. play returns the harm that it has done, an entry for each pod or image.
type event struct {
	name string
	play func(lifeNode) []string
}

// A life is some events in turn, on a node of each form and on one with the plain mount.
type life struct {
	name   string
	forms  []form
	spec   nodeSpec
	events []event
	// first, unless nil, happens before the node has pods.
	first func(lifeNode)
}

// mostNodes is how many nodes run at once. They mostly wait.
const mostNodes = 6

var bystanders = []string{"web", "db", "cache"}

// appends is what a bystander does. It ends, and so is restarted, when a write fails.
const appends = "while date >>/written; do sleep 1; done"

// TestDiskLife fails if an event does more harm on a node with cleave than on the one with the plain mount.
func TestDiskLife(t *testing.T) {
	b := newLifeBed(t)
	var releases []string
	for i := range 6 {
		releases = append(releases, b.push(t, fmt.Sprint("release-", i), image.Layer{Name: fmt.Sprint("release-", i), Bytes: 100 << 20}))
	}
	all := []form{imagesApart, bothApart, layersApart}
	// Below the threshold these have room for two passes of the kubelet.
	large := nodeSpec{rootMiB: 12 << 10, diskMiB: 12 << 10}
	medium := nodeSpec{rootMiB: 4 << 10, diskMiB: 4 << 10}
	running := semaphore.NewWeighted(mostNodes)
	var lives sync.WaitGroup
	defer lives.Wait()
	for _, l := range []life{
		{name: "images", forms: all[:2], events: []event{
			{"six releases, with a small root disk", func(n lifeNode) []string { return n.rollOut(releases) }},
			{"the image disk is full", lifeNode.fillImageDisk},
		}},
		{name: "new-kubelet", forms: all[:1], events: []event{{"a kubelet newer than the tested ones, and a pod with much data", lifeNode.upgradeKubelet}}},
		{name: "losses", forms: all, events: []event{
			{"the disk is copied to a larger one", func(n lifeNode) []string { return n.copyDisk(releases[0]) }},
			{"the disk is mounted late", func(n lifeNode) []string { return n.mountLate(releases[0]) }},
			{"the disk comes back empty", func(n lifeNode) []string { return n.loseDisk(releases[0]) }},
			{"the way back", func(n lifeNode) []string { return n.goBack(releases[0]) }},
		}},
		{name: "small-writer", forms: all[:1], spec: nodeSpec{rootMiB: 50 << 10, diskMiB: 50 << 10}, events: []event{{"a pod writes 4 MiB a second near the threshold", lifeNode.creep}}},
		{name: "writer", forms: all, spec: large, events: []event{{"a pod writes 16 MiB a second without end", func(n lifeNode) []string { return n.runAway(16, 3200, 0) }}}},
		{name: "host-writer", forms: all[:1], spec: large, events: []event{{"a pod writes 800 MiB, and the host fills the disk", lifeNode.burstThenFill}}},
		{name: "fast-writer", forms: all, spec: large, events: []event{{"a pod writes 48 MiB a second without end", func(n lifeNode) []string { return n.runAway(48, 2500, 1) }}}},
		{name: "returning-writer", forms: all[:1], spec: large, events: []event{{"each pod of a Deployment writes 1.6 GiB at once", func(n lifeNode) []string {
			return n.deployWriters(1, "sleep 1; fallocate -l 1600M /model; "+idle)
		}}}},
		{name: "two-writers", forms: all[:1], spec: large, events: []event{{"two pods write 32 MiB a second each", func(n lifeNode) []string { return n.deployWriters(2, writes(32)) }}}},
		{name: "rejoin", forms: []form{imagesApart, layersApart, threeDisks}, spec: medium, first: lifeNode.rejoin, events: []event{
			{"after a new join, a pod writes without end", lifeNode.fillLayer},
			{"after a new join, the disk of images fills", func(n lifeNode) []string { return n.fillWithImages(releases[:3]) }},
		}},
		{name: "bypass", forms: []form{imagesApart, imagesInCRI, layersApart}, spec: medium, events: []event{{"during a bypass, a pod writes without end", lifeNode.fillLayerInBypass}}},
		{name: "mode-cri", forms: []form{imagesInCRI, layersApart, threeDisks}, spec: medium, events: []event{
			{"a pod writes without end", lifeNode.fillLayer},
			{"the disk of images fills", func(n lifeNode) []string { return n.fillWithImages(releases[:3]) }},
		}},
		{name: "habits", forms: all, events: []event{
			{"containerd's root is renamed", lifeNode.renameRoot},
			{"containerd is given another root", lifeNode.changeRoot},
			{"an image is imported", func(n lifeNode) []string { return n.importImage(releases[0]) }},
			{"cleave's configuration is overwritten", lifeNode.overwriteConfig},
			{"cleave's program is broken", lifeNode.breakProgram},
			{"containerd's root is emptied", lifeNode.emptyRoot},
			{"the disk is unmounted for a check", lifeNode.unmountDisk},
		}},
		{name: "healing", forms: all, first: lifeNode.keepLeases, events: []event{{"one boot has an empty disk", lifeNode.bootOnceWithEmptyDisk}}},
	} {
		nodes := int64(1 + len(l.forms))
		must(t, running.Acquire(t.Context(), nodes))
		lives.Go(func() {
			defer running.Release(nodes)
			t.Run(l.name, func(t *testing.T) { b.live(t, l) })
		})
	}
}

func (b lifeBed) live(t *testing.T, l life) {
	var mu sync.Mutex
	harm := map[string]map[string][]string{} // guarded by mu; by event and form
	for _, e := range l.events {
		harm[e.name] = map[string][]string{}
	}
	sideBySide(append([]form{plainMount}, l.forms...), func(_ int, f form) {
		t.Run(f.name, func(t *testing.T) {
			n := b.join(t, l.name+"-"+f.name, f, l.spec)
			if l.first != nil {
				l.first(n)
			}
			for _, name := range bystanders {
				n.create(name, kubeadm.Busybox, corev1.PullIfNotPresent, appends)
			}
			for _, name := range bystanders {
				n.awaitPod(name, "runs", pod.runs)
			}
			for _, e := range l.events {
				done := e.play(n)
				mu.Lock()
				harm[e.name][f.name] = done
				mu.Unlock()
			}
		})
	})
	for _, e := range l.events {
		row := "| " + e.name + " |"
		for _, name := range slices.Sorted(maps.Keys(harm[e.name])) {
			done, plain := harm[e.name][name], harm[e.name][plainMount.name]
			if row += fmt.Sprintf(" %s: %d %v |", name, len(done), done); len(done) > len(plain) {
				t.Errorf("%s: the form %s has %v, and the plain mount %v", e.name, name, done, plain)
			}
		}
		t.Log(row)
	}
}

// rollOut runs one release after the other, with less room on the root disk than they have.
func (n lifeNode) rollOut(releases []string) []string {
	n.leave("/", 750)
	pods := slices.Clone(bystanders)
	for i, ref := range releases {
		pods = append(pods, fmt.Sprint("app-", i))
		n.start(pods[len(pods)-1], ref, "dd if=/dev/zero of=/data/file bs=1M count=50; "+idle)
		if n.form == imagesApart && i == 0 {
			n.in("app-0", "test $(stat -c %s /data/file) = 52428800")
			n.sh(`test -z "$(find /disks/a -size 50M)"`) // an image's volume is no part of the image
		}
		n.remove(pods[len(pods)-1])
	}
	<-time.After(20 * time.Second) // two passes of the kubelet
	if free := n.mib("avail", "/"); free < 730 {
		n.t.Errorf("the root disk has %d MiB free, and had 750", free)
	}
	n.sh("rm /ballast")
	return n.harmed(pods...)
}

// fillImageDisk stops a pod and deletes an image with no byte free. The kubelet is stopped, or it would do that first.
func (n lifeNode) fillImageDisk() (harm []string) {
	n.sh("systemctl stop kubelet")
	// It waits for what containerd is still deleting: one free block is enough to stop a pod.
	const fill = `for block in 1M 1K 1K; do sleep 2; sync -f /disks/a
		dd if=/dev/zero of=/disks/a/ballast bs=$block oflag=append conv=notrunc,fsync status=none 2>/dev/null || true; done; `
	n.leave("/disks/a", 8)
	for _, step := range [][2]string{
		{"a container is not created", `echo '{"metadata":{"name":"c"},"image":{"image":"` + kubeadm.Busybox + `"},"command":["true"],"log_path":"c.log"}' >/run/c.json
			echo '{"metadata":{"name":"p","namespace":"n","uid":"u"},"log_directory":"/var/tmp/p","linux":{"cgroup_parent":"/system.slice"}}' >/run/p.json; crictl run /run/c.json /run/p.json`},
		{"pods do not stop", "crictl stopp $(crictl pods -q)"},
		{"pods are not removed", "crictl rmp -a"},
		{"images are not deleted", "crictl rmi $(crictl images | awk '/release/ {print $3}')"},
	} {
		if _, err := n.Shell(n.t.Context(), fill+"test $(df --output=avail /disks/a | tail -1) -lt 64; "+step[1]); err != nil {
			n.t.Log(err)
			harm = append(harm, step[0])
		}
	}
	if !n.within(30*time.Second, func() bool { return n.mib("avail", "/disks/a") > 1000 }) {
		harm = append(harm, "the images' room does not come free")
	}
	if n.form == imagesApart && len(harm) > 0 {
		n.t.Errorf("with both databases on the full disk: %v", harm)
	}
	return harm
}

// recovers lists what is wrong after a boot: the old pods have to run again, and a new one has to start.
func (n lifeNode) recovers(name, ref string, pull corev1.PullPolicy) (harm []string) {
	n.create(name, ref, pull, idle)
	for _, name := range append([]string{name}, bystanders...) {
		if !n.within(patience, func() bool {
			out, err := n.Shell(n.t.Context(), "crictl ps -q --name '^"+name+"$'")
			return err == nil && out != ""
		}) {
			return append(harm, name+" does not run")
		}
	}
	n.awaitReady(true)
	n.remove(name)
	if n.form != plainMount {
		n.says("cleave status | head -1", "^No disk is short")
		// Without that label a kubelet in mode crio evicts nothing.
		n.sh("systemctl is-active cleave; if journalctl -b -u kubelet | grep 'non-existent label'; then exit 1; fi")
	}
	return nil
}

func (n lifeNode) copyDisk(ref string) []string {
	n.sh("crictl pull " + ref + "; systemctl stop kubelet containerd; cp -a /disks/a/. /disks/larger")
	n.swap("larger")
	return n.recovers("after-copy", ref, corev1.PullNever)
}

// mountLate boots with a disk whose mount fails, until the disk arrives.
func (n lifeNode) mountLate(ref string) []string {
	n.sh("ln -s arrived /disks/late")
	n.swap("late")
	<-time.After(15 * time.Second) // three starts of containerd
	n.sh(`if systemctl is-active containerd; then exit 1; fi; test -z "$(ls -A ` + n.mountpoint() + `)"`)
	mend := "mount " + n.mountpoint() + "; systemctl start containerd"
	if n.form != plainMount {
		mend = n.remedy("is not mounted", "mount")
	}
	n.sh("ln -s larger /disks/arrived; " + mend)
	return n.recovers("after-mount", ref, corev1.PullNever)
}

func (n lifeNode) loseDisk(ref string) []string {
	n.swap("empty")
	pull := corev1.PullIfNotPresent
	if n.form == layersApart {
		pull = corev1.PullNever
	}
	return n.recovers("after-loss", ref, pull)
}

// goBack ends with a node that has its images on the root disk, and no second one.
func (n lifeNode) goBack(ref string) []string {
	if n.form == plainMount {
		n.sh("systemctl stop kubelet containerd; umount -l /var/lib/containerd; cp -a /disks/empty/. /var/lib/containerd; rm -r /etc/systemd/system/containerd.service.d")
	} else {
		n.sh("cleave uninstall --yes --restart-pods")
	}
	n.sh("rm /etc/fstab")
	must(n.t, n.Reboot(n.t.Context()))
	wasCleave := n.form != plainMount
	n.form = plainMount
	harm := n.recovers("after-return", ref, corev1.PullNever)
	if left := n.out("find /etc/systemd /etc/containerd /var/lib/containerd -name '*cleave*'"); wasCleave && left != "" {
		n.t.Errorf("the uninstall has left:\n%s", left)
	}
	return harm
}

// awaitEviction returns what the eviction of a pod has cost the others.
func (n lifeNode) awaitEviction(name string) []string {
	if !n.within(patience, func() bool { return slices.Contains(n.harmed(name), name+" evicted") }) {
		return append(n.harmed(bystanders...), name+" is not evicted")
	}
	<-time.After(20 * time.Second)
	return n.harmed(bystanders...)
}

// upgradeKubelet gives the node a kubelet with a version that does not exist yet. Then the disk of writable layers gets short.
func (n lifeNode) upgradeKubelet() []string {
	program, err := os.ReadFile(fmt.Sprintf("/proc/%d/root/usr/bin/kubelet", n.pid()))
	must(n.t, err)
	version := regexp.MustCompile(`v1\.\d\d\.\d`).FindString(n.out("kubelet --version"))
	newer := strings.ReplaceAll(string(program), version, "v1.99"+version[len("v1.99"):])
	must(n.t, n.Put(rootfs.Files{"/disks/empty/kubelet": {Content: newer, Mode: 0o755}}))
	n.sh("mount --bind /disks/empty/kubelet /usr/bin/kubelet; kubelet --version | grep v1.99; systemctl restart kubelet")
	n.start("large", kubeadm.Busybox, "fallocate -l 800M /data.bin; "+idle)
	<-time.After(90 * time.Second) // each kubelet has measured it by then
	n.leaveForLayers(150)
	return n.awaitEviction("large")
}

func (n lifeNode) pid() int {
	pid, err := n.PID()
	must(n.t, err)
	return pid
}
