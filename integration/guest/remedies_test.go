package guest

import (
	"context"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/lab/guest"
	"github.com/cleave-cri/cleave/lab/guestnode"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/nspawn"
	"github.com/cleave-cri/cleave/lab/wait"
)

// largeImage has 60 MiB. No registry has it, so its pods start only as long as the node keeps it.
const largeImage = "images.test/large:1"

// remedyNode has containerd and a kubelet as units, and no cleave but the program.
type remedyNode struct {
	t *testing.T
	m *nspawn.Machine
}

// bootForRemedies runs a script while containerd is stopped and empty, and then imports the images.
func bootForRemedies(t *testing.T, script, snapshotter string) remedyNode {
	t.Helper()
	l := machines(t)
	large, err := image.Busybox(t.Context(), image.Config{Files: map[string]string{"/data": strings.Repeat("x", 60<<20)}})
	check(t, err)
	archive := filepath.Join(t.TempDir(), "large.tar")
	check(t, image.Save(archive, largeImage, large))
	o := plainNode(t, map[string]guest.File{"/opt/large.tar": {Path: archive}})
	o.Command = `systemctl stop containerd
rm -r /var/lib/containerd/* /etc/cleave/config.yaml
` + script + `
systemctl start containerd
for image in images/*.tar /opt/large.tar; do ctr -n k8s.io images import --local --snapshotter ` + snapshotter + ` $image; done
` + guestnode.StartKubelet
	return remedyNode{t, l.boot(t, o)}
}

func (n remedyNode) sh(script string) string {
	n.t.Helper()
	out, err := n.m.Shell(n.t.Context(), script)
	check(n.t, err)
	return out
}

// await waits until a script prints a pattern, and returns its output.
func (n remedyNode) await(script, pattern string) (out string) {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), 3*time.Minute)
	defer cancel()
	wait.Eventually(ctx, n.t, script, func() error {
		out, _ = n.m.Shell(ctx, script) //nolint:errcheck // the pattern judges it
		if !regexp.MustCompile(pattern).MatchString(out) {
			return fmt.Errorf("want %s in:\n%s", pattern, out)
		}
		return nil
	})
	n.t.Logf("%s\n%.2000s", script, out)
	return out
}

// runPods has the kubelet run pods of largeImage, or waits until it runs them again.
func (n remedyNode) runPods(count int) {
	n.t.Helper()
	for i := range count {
		n.sh(fmt.Sprintf(`echo '{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p%d"}, "spec": {"hostNetwork": true, "priority": 2000001000,
			"priorityClassName": "system-node-critical", "containers": [{"name": "app", "image": "%s", "command": ["sleep", "9999"]}]}}' >%s/p%[1]d.json`,
			i, largeImage, guestnode.ManifestsDir))
	}
	n.await("crictl ps -q | wc -l", fmt.Sprintf(`^%d\b`, count))
}

// leave fills the filesystem of a directory until so many percent are available.
func (n remedyNode) leave(directory string, percent int) {
	n.t.Helper()
	n.sh(fmt.Sprintf(`read -r size free < <(df -k --output=size,avail %s | tail -1); fallocate -l $((free - size * %d / 100))K %[1]s/other`, directory, percent))
}

// follow runs the line of a verdict that begins with some words, as it is printed, and returns its error.
func (n remedyNode) follow(verdict, words string) error {
	n.t.Helper()
	line := regexp.MustCompile(`(?m)^(?:FIX)? +(` + words + `.*)$`).FindStringSubmatch(verdict)
	if line == nil {
		n.t.Fatalf("FIX has no %s", words)
	}
	out, err := n.m.Run(n.t.Context(), "sh", "-c", "exec 2>&1; "+line[1])
	n.t.Logf("%s\n%s", line[1], out)
	return err
}

func (n remedyNode) lacks(text, pattern string) {
	n.t.Helper()
	if found := regexp.MustCompile(pattern).FindString(text); found != "" {
		n.t.Errorf("cleave says %q:\n%s", found, text)
	}
}

// TestRemediesForMemory: FIX moves containerd's root from a tmpfs to the disk, and the pods start again from the same images.
func TestRemediesForMemory(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ name, tmpfs, configure, newRoot string }{
		{"configured", "/srv/memory", `sed -i "1a root = '/srv/memory/containerd'" /etc/containerd/config.toml`, "/var/lib/containerd/"},
		{"mounted", "/var/lib/containerd", "", "/var/lib/containerd-root/"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			n := bootForRemedies(t, "mkdir -p "+tc.tmpfs+"; mount -t tmpfs -o size=200M tmpfs "+tc.tmpfs+"; "+tc.configure, "overlayfs")
			n.runPods(1)
			n.leave(tc.tmpfs, 20)
			verdict := n.await("cleave", `\(in memory: (?s:.*)root \S+ is in memory: move it to `)
			n.lacks(verdict, "a larger disk|cleave install")
			check(t, n.follow(verdict, `\(systemctl stop kubelet`))
			n.runPods(1)
			n.await("crictl imagefsinfo", tc.newRoot)
			n.await("ls "+tc.tmpfs+"/ "+tc.tmpfs+"/containerd/ 2>&1 | grep -c io.containerd", `^0\b`)
			n.lacks(n.await("cleave", "No disk is short"), "in memory: move")
		})
	}
}

// TestRemediesForCopies: FIX replaces the snapshotter native. Its copies are deleted, and the pods start again.
func TestRemediesForCopies(t *testing.T) {
	const disk = "/mnt/" + guestnode.ContainersDisk
	n := bootForRemedies(t, `sed -i "1a root = '`+disk+`/containerd'" /etc/containerd/config.toml
printf '[plugins."io.containerd.cri.v1.images"]\n  snapshotter = "native"\n' >>/etc/containerd/config.toml`, "native")
	n.runPods(1)
	n.leave(disk, 20)
	n.lacks(n.await("cleave", `\nFIX `), "full copy") // its two copies do not fill the disk
	n.sh("rm " + disk + "/other")
	n.runPods(7)
	n.leave(disk, 20)
	verdict := n.await("cleave", "snapshotter native stores a full copy")
	n.lacks(verdict, "cleave install")
	const other = "docker.io/library/busybox:1"
	id := strings.TrimSpace(n.sh("crictl inspecti -o go-template --template {{.status.id}} " + other + " 2>/dev/null"))
	n.sh("ctr -n k8s.io content rm " + id)
	if n.follow(verdict, "! ctr") == nil {
		t.Error("FIX reports success, although an image lacks a download")
	}
	n.sh("grep native /etc/containerd/config.toml") // nothing was done
	n.sh("ctr -n k8s.io images rm " + other + " " + id)
	check(t, n.follow(verdict, "! ctr"))
	n.runPods(7)
	n.await("ls "+disk+"/containerd/io.containerd.snapshotter.v1.native/snapshots | wc -l", `^0\b`)
	n.lacks(n.await("cleave", "No disk is short"), "full copy")
}

// TestRemediesWithoutInstall: the verdict and doctor advise an install only while it can work.
func TestRemediesWithoutInstall(t *testing.T) {
	n := bootForRemedies(t, "", "overlayfs")
	n.runPods(1)
	n.leave("/srv", 20)
	n.await("cleave doctor", "cleave install")
	for _, directory := range []string{"/usr", "/etc"} {
		n.sh("mount --rbind -o ro " + directory + " " + directory)
		n.lacks(n.await("cleave; cleave doctor", "does not keep "+directory+".*proxy=false"), "cleave install")
		n.await("cleave status -o json", `"machine": {\s+"availableMemoryBytes"`)
		n.sh("mount -o remount,bind,rw " + directory)
		n.await("cleave status -o json", `"machine": {\s+"installs": true`)
	}
}

// TestRemediesForRepeatedImages: the kubelet finds its disk short, and deletes an image whenever it is back. After the third
// time the verdict names it. It advises no pin, since pods would then be evicted in the image's place.
func TestRemediesForRepeatedImages(t *testing.T) {
	n := bootForRemedies(t, `printf 'evictionHard: {imagefs.available: 99%%}\nimageMinimumGCAge: 1ms\n' >>/etc/kubernetes/kubelet.yaml`, "overlayfs")
	const count = "ctr -n k8s.io images ls -q | grep -c " + largeImage
	n.await(count, `^0\b`)
	for range 2 {
		n.lacks(n.await("cleave", "SHORT"), "times in")
		n.sh("ctr -n k8s.io images import --local /opt/large.tar")
		n.await(count, `^0\b`)
	}
	verdict := n.await("cleave", `\nIMAGES the kubelet has deleted the image .* 3 times in (?s:.*)give the images a larger disk`)
	n.lacks(verdict, "images label")
}
