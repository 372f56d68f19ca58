package status

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/compression"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
	bolt "go.etcd.io/bbolt"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/testnode"
	agentnode "github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/du"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/pod"
	"github.com/cleave-cri/cleave/lab/runtime"
	"github.com/cleave-cri/cleave/lab/wait"
)

// startSplit starts a node with the split snapshotter, whose writable layers are on the kubelet's disk.
func startSplit(t *testing.T) *fullNode {
	t.Helper()
	return startNode(t, node.Options{
		Disks: []disk.Spec{{Name: "node", SizeBytes: 256 << 20}, {Name: "images", SizeBytes: 256 << 20}},
		Split: &node.SplitOptions{Images: "images", Containers: "node", Database: "images"},
		Runtime: func(o *runtime.Options, disks map[string]*disk.Disk) {
			o.Root = filepath.Join(disks["images"].Path(), "containerd")
		},
		Configure: func(c *config.Config, disks map[string]*disk.Disk) {
			c.Filesystems.NodeFS, c.Filesystems.Logs = filepath.Join(disks["node"].Path(), "kubelet"), filepath.Join(disks["node"].Path(), "pods")
		},
	}, func(c config.Config) (string, string) { return c.Filesystems.NodeFS, c.Filesystems.Logs })
}

// inSnapshots finds files or folders in the snapshots of a root.
func inSnapshots(t *testing.T, root, pattern string) []string {
	t.Helper()
	found, err := filepath.Glob(filepath.Join(root, "snapshots", "*", pattern))
	testnode.Must(t, err)
	return found
}

// TestSplitWithoutContainerd: its layers have their owners and sizes, and a prune leaves them alone.
func TestSplitWithoutContainerd(t *testing.T) {
	need.Long(t)
	t.Parallel()
	n := startSplit(t)
	ctx, cfg := t.Context(), n.Cleave.Config()
	s := cfg.Snapshotter
	n.run(ctx, t, "crashing", "fallocate -l 10M /core")
	n.run(ctx, t, "thumbs", "fallocate -l 120M /thumbs; touch /data/ready"+stay)
	awaitFile(t, filepath.Join(cfg.Filesystems.NodeFS, "pods/thumbs-0123/volumes/kubernetes.io~empty-dir/data/ready"))
	testnode.Must(t, n.Cleave.Stop(ctx))
	var imageBytes uint64
	for _, folder := range inSnapshots(t, s.ImageRoot, "") {
		used, _, err := du.Measure(ctx, folder)
		testnode.Must(t, err)
		imageBytes += used
	}
	for _, c := range []struct {
		name string
		do   func() error
	}{
		{"containerd hangs", func() error { return syscall.Kill(n.Runtime.PID(), syscall.SIGSTOP) }},
		{"containerd is killed", n.Runtime.Kill},
		{"so is the snapshotter", func() error { return n.Split.Signal(ctx, syscall.SIGKILL) }},
		{"before it has measured its layers", func() error {
			return editSplit(s.Database, func(own *bolt.Bucket) (err error) {
				for _, folder := range inSnapshots(t, s.ImageRoot, "") {
					err = errors.Join(err, own.Bucket([]byte("snapshots")).Put([]byte(filepath.Base(folder)), []byte(`{"root":"image"}`)))
				}
				return err
			})
		}},
	} {
		t.Log(c.name)
		testnode.Must(t, c.do())
		if text := n.saysAlone(t, "status", works, `\nWHO    shop/thumbs +120\.\dMi in its writable layer: /thumbs 120\.0Mi\n`); strings.Contains(text, "having no owner") {
			t.Errorf("it says that layers have no owner:\n%s", text)
		}
		n.saysAlone(t, "du thumbs", works, `120\.0Mi +1 +\S+/thumbs\n`)
		out, err := n.alone(t, "status", "--output", "json").Output()
		var status view.Status
		testnode.Must(t, err, json.Unmarshal(out, &status))
		got := map[string]uint64{}
		for _, f := range status.Filesystems {
			for _, class := range f.Classes {
				got[f.Mountpoint+": "+class.Class] = class.Bytes
			}
		}
		if got[n.Disks["images"].Path()+": image layers"] != imageBytes || got[n.Disks["node"].Path()+": layers of ended containers"]>>20 != 30 {
			t.Errorf("want %d bytes of images, as du says, and 30 MiB of ended containers: %v", imageBytes, got)
		}
		n.saysAlone(t, "prune --yes", `frozen|not running`)
		if left := inSnapshots(t, s.ContainerRoot, "diff/core"); len(left) != 3 {
			t.Errorf("after a prune these files of three are left: %q", left)
		}
	}

	schema := func(version string) error {
		return editSplit(s.Database, func(own *bolt.Bucket) error { return own.Put([]byte("schema"), []byte(version)) })
	}
	const unknown = `the layers of cleave count as having no owner`
	testnode.Must(t, schema("99"))
	n.saysAlone(t, "status", works, unknown)
	testnode.Must(t, schema("1"), os.Rename(s.Database, s.Database+".away"))
	n.saysAlone(t, "status", works, unknown)
	testnode.Must(t, os.Rename(s.Database+".away", s.Database), n.Split.Start(ctx), n.Runtime.Start(ctx))
}

// TestDaemonWithoutContainerd: one that knows the pods answers itself. Beside one that knows none, the command reads containerd's files.
func TestDaemonWithoutContainerd(t *testing.T) {
	t.Parallel()
	n := startSplit(t)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	n.run(ctx, t, "thumbs", "fallocate -l 160M /thumbs; touch /data/ready"+stay)
	awaitFile(t, filepath.Join(n.Cleave.Config().Filesystems.NodeFS, "pods/thumbs-0123/volumes/kubernetes.io~empty-dir/data/ready"))
	ask := func(args ...string) []byte {
		out, err := testnode.Command(ctx, n.Cleave, args...).Output()
		testnode.Must(t, err)
		return out
	}
	namesPod := func(byCommand bool) error {
		out := ask("status", "--output", "json")
		var s view.Status
		testnode.Must(t, json.Unmarshal(out, &s))
		has := slices.ContainsFunc(s.Holders, func(h agentnode.Holder) bool { return h.Name == "thumbs" && h.Bytes>>20 == 160 })
		if !has || (s.Direct != nil) != byCommand || s.PID == 0 || s.Mode == view.ModeNone {
			return fmt.Errorf("want the pod's 160 MiB and the daemon's process, measured by the command: %t\n%s", byCommand, out)
		}
		return nil
	}
	testnode.Must(t, wait.Until(ctx, "the daemon has measured the pod", func() error { return namesPod(false) }))
	testnode.Must(t, n.Runtime.Kill(), namesPod(false))
	testnode.Must(t, n.Cleave.Stop(ctx), n.Cleave.Start(ctx), namesPod(true))
	for args, want := range map[string]string{"status --all": `(?s)WHO    shop/thumbs +160\.\dMi.*, mode cri, pid \d`, "du thumbs": `160\.0Mi +1 +\S+/thumbs\n`} {
		if out := ask(strings.Fields(args)...); !regexp.MustCompile(want).Match(out) {
			t.Errorf("cleave %s: want %s in:\n%s", args, want, out)
		}
	}
	testnode.Must(t, n.Runtime.Start(ctx))
	testnode.Must(t, wait.Until(ctx, "the daemon answers again", func() error { return namesPod(false) }))
}

// editSplit changes the records of a stopped snapshotter.
func editSplit(database string, edit func(own *bolt.Bucket) error) error {
	db, err := bolt.Open(database, 0o600, nil)
	if err != nil {
		return err
	}
	return errors.Join(db.Update(func(tx *bolt.Tx) error { return edit(tx.Bucket([]byte("cleave"))) }), db.Close())
}

// TestDoctorReadsZstd: it finds an emptied file in a layer that was pulled with that compression, and none before.
func TestDoctorReadsZstd(t *testing.T) {
	t.Parallel()
	n := startSplit(t)
	ctx := t.Context()
	const name = "registry.example/zstd:1"
	made, err := image.Busybox(ctx, image.Config{Files: map[string]string{"/own": "content", "/empty": ""}})
	testnode.Must(t, err)
	layers, errLayers := made.Layers()
	file, err := made.ConfigFile()
	testnode.Must(t, errLayers, err)
	layer, err := tarball.LayerFromOpener(layers[0].Uncompressed, tarball.WithCompression(compression.ZStd), tarball.WithMediaType(types.OCILayerZStd), tarball.WithCompressedCaching)
	testnode.Must(t, err)
	made, err = mutate.AppendLayers(mutate.MediaType(empty.Image, types.OCIManifestSchema1), layer)
	testnode.Must(t, err)
	made, err = mutate.ConfigFile(made, file)
	testnode.Must(t, err)
	_, errPush := n.Registry.Push(ctx, name, made)
	_, errPull := n.Client.Pull(ctx, name)
	p, err := n.Client.Run(ctx, n.PodSpec("zstd"))
	testnode.Must(t, errPush, errPull, err)
	_, err = p.Start(ctx, pod.ContainerSpec{Name: "app", Image: name, Command: []string{"sleep", "100000"}})
	testnode.Must(t, err)

	// Only layers of an earlier boot are compared, so the command gets a later time of boot, in mounts of its own.
	stat := filepath.Join(t.TempDir(), "stat")
	testnode.Must(t, os.WriteFile(stat, fmt.Appendf(nil, "btime %d\n", time.Now().Unix()+1), 0o600))
	says := func(pattern string) {
		t.Helper()
		args := append([]string{"--mount", "--propagation", "slave", "sh", "-c", `mount --bind "$0" /proc/stat && exec "$@"`, stat}, n.alone(t, "doctor").Args...)
		if out, err := exec.CommandContext(ctx, "unshare", args...).CombinedOutput(); !regexp.MustCompile(pattern).Match(out) {
			t.Errorf("%v; want %s in:\n%s", err, pattern, out)
		}
	}
	says(`no truncated files; 2 layers in use are older than this boot\n`)
	testnode.Must(t, os.Truncate(inSnapshots(t, n.Cleave.Config().Snapshotter.ImageRoot, "diff/own")[0], 0))
	says(`1 files of image layers are shorter[^\n]*/diff/own\n`)
}
