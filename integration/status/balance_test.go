package status

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/wait"
)

// TestWhatDfAndDuMiss: with a daemon and without, the verdict names memory volumes that are full, volumes that are not
// mounted, data beneath a mount point, and a device that is larger than its filesystem.
func TestWhatDfAndDuMiss(t *testing.T) {
	t.Parallel()
	n := startLaidOut(t, layout{disks: []disk.FS{disk.XFS}})
	both := func(args string, patterns ...string) string {
		t.Helper()
		text := n.saysAlone(t, args, patterns...)
		ctx, cancel := context.WithTimeout(t.Context(), findLimit)
		defer cancel()
		wait.Eventually(ctx, t, "the daemon says the same", func() error {
			out, err := testnode.Output(t.Context(), n.Cleave, strings.Fields(args)...)
			for _, pattern := range patterns {
				if !regexp.MustCompile(pattern).MatchString(out) {
					return fmt.Errorf("want %s in:\n%s", pattern, out)
				}
			}
			return err
		})
		return text
	}
	run := func(script string) string {
		t.Helper()
		out, err := exec.CommandContext(t.Context(), "sh", "-ec", script).CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}
		return string(out)
	}

	// The volumes of "fine" are like those of "db", but are mounted and have room.
	for name, fill := range map[string]string{"db": "cat", "fine": "head -c 1m"} {
		cache, staging := n.volumeOf(name, "kubernetes.io~empty-dir", "cache"), filepath.Join(n.paths[kubeletRoot], "plugins/kubernetes.io/csi/d", name, "globalmount")
		plain, staged := n.volumeOf(name, "kubernetes.io~csi", "plain/mount"), n.volumeOf(name, "kubernetes.io~csi", "staged/mount")
		testnode.Must(t, os.MkdirAll(plain, 0o755), os.MkdirAll(staging, 0o755))
		if n.mount(t, "tmpfs", cache, "tmpfs", 0, "size=2m"); name == "fine" {
			n.mount(t, "tmpfs", plain, "tmpfs", 0, "")
			n.mount(t, n.paths[volumeData], staging, "", syscall.MS_BIND, "")
		}
		n.mount(t, staging, staged, "", syscall.MS_BIND, "")
		n.start(t, name, node.BusyboxImage, "fallocate -l 3M /a/f; fallocate -l 2M /b/f; for d in /dev/shm /cache; do "+fill+" /dev/zero >$d/f; done; touch /scratch/ready"+stay,
			&runtimeapi.Mount{HostPath: cache, ContainerPath: "/cache"}, &runtimeapi.Mount{HostPath: plain, ContainerPath: "/a"}, &runtimeapi.Mount{HostPath: staged, ContainerPath: "/b"})
		n.awaitReady(t, name)
	}
	both("status", `(?m)^A pod's /dev/shm or memory volume is full`,
		`\nVOLUME /dev/shm of shop/db is full: 0 free of 64\.0Mi\nVOLUME memory volume cache of shop/db is full: .*\n`+
			`VOLUME volume plain of shop/db has 3\.0Mi on .*/plain/mount\nVOLUME volume staged of shop/db has 2\.0Mi on .*/globalmount\n[^V]`,
		"\nFIX .*shop/db to mount an emptyDir with `medium: Memory`")

	old := filepath.Join(n.tops[0], "storage")
	run("mkdir -p " + old + "/replicas; fallocate -l 150M " + old + "/replicas/head")
	n.mount(t, "new", old, "tmpfs", 0, "")
	text := both("status", `\nHIDDEN 150\.0Mi beneath the mount point \S+/storage,`, `unshare -m`)
	if out := run(fixLine(t, text, "^unshare")); !strings.Contains(out, "150M\t/mnt/storage/replicas") {
		t.Errorf("FIX does not show the hidden data:\n%s", out)
	}
	both("status --all", `150\.0Mi  beneath the mount point`, `Mi  the filesystem's metadata\n +-?([\d.]+Ki|\d+)  unexplained\n`)

	device := n.Disks["disk0"]
	run("truncate -s 4G " + device.Image() + "; losetup -c " + device.Device())
	text = both("status", `\nSPARE  the device \S+ is 3\.7Gi larger than its filesystem\n`)
	n.runsFix(t, fixLine(t, text, "^xfs_growfs .* # adds "), device.Path())

	out, err := n.alone(t, "status", "-o", "json").Output()
	var s view.Status
	testnode.Must(t, err, json.Unmarshal(out, &s))
	if b := s.Filesystems[0].Balance; b == nil || b.Spare != nil || b.HiddenBytes < 150<<20 || max(b.UnexplainedBytes, -b.UnexplainedBytes) > b.UsedBytes/50 {
		t.Errorf("the balance of the grown disk is %+v", b)
	}
}
