package integration

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	nodestate "github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/pod"
	"github.com/cleave-cri/cleave/lab/runtime"
)

// TestEachSnapshotter compares cleave's figures with the disk's own, for each of containerd's
// snapshotters but devmapper, which is tested in a guest. Only the snapshotter's root is on the disk.
func TestEachSnapshotter(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, snapshotter string
		fs                disk.FS
		needs             func(testing.TB)
		// prepare makes the root, and returns more lines of the snapshotter's configuration.
		prepare func(t *testing.T, root string) string
	}{
		{name: "overlayfs", snapshotter: "overlayfs"},
		{name: "overlayfs on a subvolume", snapshotter: "overlayfs", fs: disk.Btrfs, prepare: subvolume},
		{name: "native", snapshotter: "native"},
		{name: "erofs", snapshotter: "erofs", needs: tools("mkfs.erofs")},
		{name: "blockfile", snapshotter: "blockfile", prepare: scratchFile},
		{name: "btrfs", snapshotter: "btrfs", fs: disk.Btrfs},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			if tc.name != "native" {
				need.Long(t)
			}
			if tc.needs != nil {
				tc.needs(t)
			}
			n := startNode(t, node.Options{
				Containerd: containerdWith(t, tc.snapshotter),
				Disks:      []disk.Spec{{Name: "images", SizeBytes: 1 << 30, FS: tc.fs}},
				Runtime: func(o *runtime.Options, disks map[string]*disk.Disk) {
					root, more := filepath.Join(disks["images"].Path(), "root"), ""
					if tc.prepare != nil {
						more = tc.prepare(t, root)
					}
					o.Snapshotter = tc.snapshotter
					o.Env = append(o.Env, "PATH="+filepath.Dir(o.Shim)+":"+os.Getenv("PATH")) // it may not be beside containerd
					o.ExtraConfig = fmt.Sprintf("[plugins.'io.containerd.snapshotter.v1.%s']\nroot_path = %q\n%s", tc.snapshotter, root, more)
				},
			})
			compareWithDisk(t, n, n.Disks["images"], tc.snapshotter)
		})
	}
}

// TestForeignSnapshotter does the same with one that is a process of its own and mounts by
// FUSE.
func TestForeignSnapshotter(t *testing.T) {
	t.Parallel()
	need.Long(t)
	need.Root(t)
	need.FUSE(t)
	need.Tools(t, "fuse-overlayfs", "mount.fuse3")
	const name = "rootless" // the operator chooses it
	program, err := bin.Get(t.Context(), os.Stderr, "containerd-fuse-overlayfs-grpc")
	if err != nil {
		t.Fatal(err)
	}
	var snapshotter *exec.Cmd
	end := func() {
		if err := snapshotter.Process.Kill(); err != nil {
			t.Error(err)
		}
		_ = snapshotter.Wait() //nolint:errcheck // it was killed
	}
	n := startNode(t, node.Options{
		Disks: []disk.Spec{{Name: "images", SizeBytes: 1 << 30}},
		Runtime: func(o *runtime.Options, disks map[string]*disk.Disk) {
			root, socket := filepath.Join(disks["images"].Path(), "root"), filepath.Join(t.TempDir(), "socket")
			snapshotter = exec.Command(program[0], socket, root) // it outlives this function
			snapshotter.Env = append(os.Environ(), o.Env...)
			snapshotter.Stdout, snapshotter.Stderr = os.Stderr, os.Stderr
			if err := snapshotter.Start(); err != nil {
				t.Fatal(err)
			}
			o.Snapshotter = name
			o.ExtraConfig = fmt.Sprintf("[proxy_plugins.%s]\ntype = \"snapshot\"\naddress = %q\n[proxy_plugins.%s.exports]\nroot = %q", name, socket, name, root)
		},
	})
	t.Cleanup(end) // before the disk is removed
	compareWithDisk(t, n, n.Disks["images"], name)

	// Pulls would hang if cleave asked for the mounts of a layer that has just been committed (CTD-146).
	ctx := bounded(t)
	through := testnode.Dial(t, n.Cleave.Endpoint())
	for i := range int64(15) {
		ref := fmt.Sprintf("example.org/deep:%d", i)
		deep, err := image.Random(100+i, 20, 100<<10)
		if err != nil {
			t.Fatal(err)
		}
		n.Push(ctx, t, ref, deep)
		testnode.Pull(ctx, t, through, ref)
	}
}

// compareWithDisk pulls an image, writes to a container, and compares the figures with how
// much the disk's usage has grown by each.
func compareWithDisk(t *testing.T, n *testnode.Node, d *disk.Disk, snapshotter string) {
	t.Helper()
	ctx := bounded(t)
	through := testnode.Dial(t, n.Cleave.Endpoint())
	const ref, written, tolerance = "example.org/layered:1", 20 << 20, 2 << 20
	layered, err := image.Random(7, 3, 5<<20)
	if err != nil {
		t.Fatal(err)
	}
	n.Push(ctx, t, ref, layered)
	empty := usedBytes(t, d)
	for _, name := range []string{ref, node.BusyboxImage, node.PauseImage} {
		testnode.Pull(ctx, t, through, name)
	}
	pulled := usedBytes(t, d)
	p := testnode.Sandbox(ctx, t, through, n.PodSpec("writer"))
	sandboxed := usedBytes(t, d)
	id, err := p.Start(ctx, pod.ContainerSpec{Name: "writer", Image: node.BusyboxImage, Command: []string{"/bin/sh", "-c", "dd if=/dev/urandom of=/big bs=1M count=20; sync; touch /done; sleep 1000"}})
	if err != nil {
		t.Fatal(err)
	}
	eventually(ctx, t, "the writer", func() (string, bool) {
		_, err := through.Exec(ctx, id, "/bin/cat", "/done")
		return fmt.Sprint(err), err == nil
	})
	now := usedBytes(t, d)
	images, containers, writer := pulled-empty, now-pulled, now-sandboxed
	if images < 15<<20 || writer < written {
		t.Fatalf("the disk has grown by %d for images and %d for the container", images, writer)
	}
	if snapshotter == "blockfile" {
		writer = 0 // its file must not count against the container's limit
	}
	near := func(got uint64, want int64) bool { return int64(got) > want-tolerance && int64(got) < want+tolerance }
	eventually(ctx, t, "the container's layer", func() (string, bool) {
		s, err := through.Stats(ctx, id)
		got := s.GetWritableLayer().GetUsedBytes().GetValue()
		return fmt.Sprintf("%d, %v; it takes %d on the disk", got, err, writer), s.GetWritableLayer() != nil && near(got, writer)
	})
	eventually(ctx, t, "ImageFsInfo", func() (string, bool) {
		info, err := through.Images.ImageFsInfo(ctx, &runtimeapi.ImageFsInfoRequest{})
		if err != nil || len(info.GetImageFilesystems()) == 0 || len(info.GetContainerFilesystems()) == 0 {
			return fmt.Sprint(info, err), false
		}
		ofImages, ofContainers := info.GetImageFilesystems()[0].GetUsedBytes().GetValue(), info.GetContainerFilesystems()[0].GetUsedBytes().GetValue()
		return fmt.Sprintf("%d for images and %d for containers; they take %d and %d on the disk", ofImages, ofContainers, images, containers),
			near(ofImages, images) && near(ofContainers, containers)
	})
	eventually(ctx, t, "the status", func() (string, bool) {
		s, err := n.Cleave.Status(ctx)
		if err != nil {
			return err.Error(), false
		}
		sumsHold(t, s)
		for _, f := range s.Filesystems {
			classes := map[string]uint64{}
			for _, c := range f.Classes {
				classes[c.Class] = c.Bytes
			}
			if near(classes[nodestate.ClassImages], images) && near(classes[nodestate.ClassContainers]+classes[nodestate.ClassSandboxes], containers) {
				return "", true
			}
		}
		return fmt.Sprintf("%+v; images take %d and containers %d on the disk", s.Filesystems, images, containers), false
	})
}

func tools(names ...string) func(testing.TB) {
	return func(t testing.TB) {
		t.Helper()
		need.Tools(t, names...)
	}
}

// subvolume makes the root a subvolume of btrfs.
func subvolume(t *testing.T, root string) string {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), "btrfs", "subvolume", "create", root).CombinedOutput(); err != nil {
		t.Fatalf("make a subvolume: %v\n%s", err, out)
	}
	return ""
}

// scratchFile makes the empty filesystem that blockfile copies.
func scratchFile(t *testing.T, _ string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "scratch")
	// A lazy initialisation would punch holes into the copies at any time.
	if out, err := exec.CommandContext(t.Context(), "mkfs.ext4", "-q", "-O", "^has_journal", "-E", "lazy_itable_init=0", file, "32M").CombinedOutput(); err != nil {
		t.Fatalf("make a filesystem: %v\n%s", err, out)
	}
	return fmt.Sprintf("scratch_file = %q", file)
}

// containerdWith is the path of a containerd with a snapshotter, empty if the usual one has it.
func containerdWith(t *testing.T, snapshotter string) string {
	t.Helper()
	if snapshotter != "btrfs" {
		return ""
	}
	if os.Getenv("CLEAVE_SNAPSHOTTERS") != "all" {
		t.Skip("builds another containerd: run `make test-each-snapshotter`")
	}
	path, err := bin.Path(t.Context(), "containerd-btrfs")
	if err != nil {
		t.Fatal(err)
	}
	return path
}
