package status

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	contentapi "github.com/containerd/containerd/api/services/content/v1"
	leasesapi "github.com/containerd/containerd/api/services/leases/v1"
	namespacesapi "github.com/containerd/containerd/api/services/namespaces/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/fsstats/blocks"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/pod"
	"github.com/cleave-cri/cleave/lab/wait"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/ondisk"
)

// jammedNode is a node with one disk, which can be filled until containerd fails. It has a pod with a running container.
type jammedNode struct {
	prunedNode
	disk    *disk.Disk
	fs      disk.FS
	ballast *os.File
	pod     *pod.Pod
	runs    int
}

const jammedUID = "0123456789abcdef0123456789abcdef"

func startJammed(t *testing.T, fs disk.FS) *jammedNode {
	t.Helper()
	l := startLaidOut(t, layout{disks: []disk.FS{fs}})
	n := &jammedNode{prunedNode: prunedNode{l.fullNode, t}, disk: l.Disks["disk0"], fs: fs}
	n.Client = testnode.Dial(t, n.Runtime.Endpoint())
	spec := n.PodSpec("web")
	spec.UID, spec.LogDir = jammedUID, filepath.Join(l.paths[podLogs], "shop_web_"+jammedUID)
	var err error
	n.pod, err = n.Client.Run(t.Context(), spec)
	testnode.Must(t, err, os.MkdirAll(filepath.Join(spec.LogDir, "app"), 0o755), os.MkdirAll(filepath.Join(l.paths[kubeletRoot], "pods", jammedUID), 0o755))
	n.ballast, err = os.OpenFile(filepath.Join(n.disk.Path(), "ballast"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	testnode.Must(t, err)
	t.Cleanup(func() { testnode.Must(t, n.ballast.Truncate(0), n.ballast.Close()) })
	n.instance("true" + stay)
	return n
}

// instance runs the pod's container once more, to its end if it has one.
func (n *jammedNode) instance(script string) (id string) {
	n.t.Helper()
	id, err := n.pod.Start(n.t.Context(), pod.ContainerSpec{
		Name: "app", Image: node.BusyboxImage, Command: []string{"/bin/sh", "-c", script},
		Labels: map[string]string{"io.kubernetes.pod.uid": jammedUID, "io.kubernetes.container.name": "app"},
		Edit:   func(c *runtimeapi.ContainerConfig) { c.LogPath = fmt.Sprintf("app/%d.log", n.runs) },
	})
	if n.runs++; err == nil && !strings.HasSuffix(script, stay) {
		_, err = n.Client.Wait(n.t.Context(), id)
	}
	testnode.Must(n.t, err)
	return id
}

// startRuntime starts containerd, and waits until the client has connected again.
func (n *jammedNode) startRuntime() {
	n.t.Helper()
	testnode.Must(n.t, n.Runtime.Start(n.t.Context()))
	_, err := n.Client.Runtime.Version(n.t.Context(), &runtimeapi.VersionRequest{}, grpc.WaitForReady(true))
	testnode.Must(n.t, err)
}

// fill takes every block that root can get.
func (n *jammedNode) fill() {
	n.t.Helper()
	for grown := true; grown; {
		info, err := n.ballast.Stat()
		testnode.Must(n.t, err, n.disk.Sync(n.t.Context()))
		for size, step := info.Size(), int64(16<<20); step >= 4096; step /= 8 {
			for syscall.Fallocate(int(n.ballast.Fd()), 0, size, step) == nil {
				size += step
			}
		}
		for grown = false; err == nil; grown = grown || err == nil {
			_, err = n.ballast.Write(make([]byte, 1024))
		}
	}
}

// jam fills the disk until containerd can't write, and leaves nothing to borrow.
func (n *jammedNode) jam() {
	n.t.Helper()
	lender, err := blocks.Open(n.disk.Path(), string(n.fs))
	testnode.Must(n.t, err)
	defer lender.Close()
	if err := lender.Borrow(n.jamDatabase); errors.Is(err, errors.ErrUnsupported) {
		n.jamDatabase()
	} else {
		testnode.Must(n.t, err)
	}
}

// reserve is the size of the filesystem's emergency reserve, as its own tools print it.
func (n *jammedNode) reserve() string {
	script := map[disk.FS]string{disk.Ext4: `cat /sys/fs/ext4/$(basename $(findmnt -no SOURCE "$0"))/reserved_clusters`, disk.XFS: `xfs_io -xc resblks "$0"`}[n.fs]
	out, err := exec.CommandContext(n.t.Context(), "sh", "-ec", script, n.disk.Path()).Output()
	testnode.Must(n.t, err)
	return string(out)
}

// jamDatabase fills the disk, and then the free pages in containerd's database.
func (n *jammedNode) jamDatabase() {
	n.t.Helper()
	ctx, namespaces := n.t.Context(), namespacesapi.NewNamespacesClient(n.Client.Conn())
	store := snapshot.NewStore(n.Client.Conn(), "k8s.io")
	testnode.Must(n.t, store.Collect(ctx))
	for range 5 {
		n.fill()
		for _, pages := range []int{16, 1} {
			labels := map[string]string{}
			for i := range pages {
				labels[fmt.Sprint(i)] = strings.Repeat("x", 3000)
			}
			for err := error(nil); err == nil; {
				_, err = namespaces.Create(ctx, &namespacesapi.CreateNamespaceRequest{Namespace: &namespacesapi.Namespace{Name: rand.Text(), Labels: labels}})
			}
		}
		if n.fill(); reclaim.NoSpace(store.Collect(ctx)) {
			return
		}
	}
	n.t.Fatal("containerd can still write its database")
}

// keepWriting takes whatever comes free, at up to 250 MiB a second.
func (n *jammedNode) keepWriting() (stop func()) {
	ctx, cancel := context.WithCancel(n.t.Context())
	ended, block := make(chan error), make([]byte, 256<<10)
	go func() {
		ended <- wait.Poll(ctx, time.Millisecond, nil, func() bool {
			_, err := n.ballast.Write(block)
			return err != nil && !errors.Is(err, syscall.ENOSPC)
		})
	}()
	return func() {
		if cancel(); <-ended == nil {
			n.t.Error("the writer has failed")
		}
	}
}

type blobFile struct {
	digest string
	bytes  int64
}

func (n *jammedNode) blobs() (out []blobFile) {
	entries, err := os.ReadDir(n.content("blobs/sha256"))
	testnode.Must(n.t, err)
	for _, e := range entries {
		info, err := e.Info()
		testnode.Must(n.t, err)
		out = append(out, blobFile{"sha256:" + e.Name(), info.Size()})
	}
	return out
}

// stored counts the folders of snapshots and the files of blobs.
func (n *jammedNode) stored() string {
	layers, errLayers := os.ReadDir(filepath.Join(ondisk.SnapshotterRoot(n.Runtime.Root(), ondisk.Overlay), "snapshots"))
	blobs, errBlobs := os.ReadDir(n.content("blobs/sha256"))
	testnode.Must(n.t, errLayers, errBlobs)
	return fmt.Sprintf("%d snapshots and %d blobs", len(layers), len(blobs))
}

func (n *jammedNode) content(name string) string {
	return filepath.Join(n.Runtime.Root(), "io.containerd.content.v1.content", name)
}

// prunesTo runs a prune, and checks what it deletes and what is left in the store.
func (n *jammedNode) prunesTo(stored, flags, deleted string) {
	n.t.Helper()
	began := time.Now()
	n.t.Log(n.saysAlone(n.t, "prune --yes "+flags, works, `\nDeleted `+deleted+`\.\n`), time.Since(began))
	if got := n.stored(); got != stored {
		n.t.Errorf("containerd has %s, want %s", got, stored)
	}
}

// A goroutine that exits in the middle of a loan leaves what a killed prune does.
func TestPruneRestoresTheReserve(t *testing.T) {
	t.Parallel()
	for _, fs := range []disk.FS{disk.Ext4, disk.XFS} {
		t.Run(string(fs), func(t *testing.T) {
			t.Parallel()
			n := startJammed(t, fs)
			whole, ended := n.reserve(), make(chan error, 1)
			for range 2 { // the second does not take the half for the whole
				lender, err := blocks.Open(n.disk.Path(), string(fs))
				testnode.Must(t, err)
				go func() {
					defer func() { lender.Close(); ended <- err }()
					err = lender.Borrow(runtime.Goexit)
				}()
				if err = <-ended; errors.Is(err, errors.ErrUnsupported) {
					t.Skip("this kernel lends nothing:", err)
				}
				testnode.Must(t, err)
			}
			if n.saysAlone(t, "prune --dry-run", works); n.reserve() == whole {
				t.Fatal("the reserve was not halved, or a dry run has changed it")
			}
			if n.saysAlone(t, "prune --yes", works); n.reserve() != whole {
				t.Errorf("the reserve is %s, and was %s", n.reserve(), whole)
			}
		})
	}
}

// TestPruneAtZeroBytes: containerd can't write its database, and root's reserve is used up.
func TestPruneAtZeroBytes(t *testing.T) {
	t.Parallel()
	for _, fs := range []disk.FS{disk.Ext4, disk.XFS, disk.Btrfs} {
		t.Run(string(fs), func(t *testing.T) {
			t.Parallel()
			n := startJammed(t, fs)
			n.pull("pinned")
			clean := n.stored()
			pull := func() {
				n.pull("pinned", "v1", "v2")
				testnode.Must(t, n.Client.Pin(t.Context(), shopImages+"pinned"))
			}

			t.Log("only images can go, and their largest layer has to stay")
			staying, reserve := n.blobs(), n.reserve()
			pull()
			for _, b := range n.blobs() {
				if own := !slices.Contains(staying, b); own && b.bytes > 1<<20 && fs != disk.Btrfs { // as discard_unpacked_layers does
					testnode.Must(t, snapshot.NewStore(n.Client.Conn(), "k8s.io").DeleteBlob(t.Context(), b.digest))
				}
			}
			n.jamDatabase()
			n.prunesTo(clean, "", "2 unused images")
			if now := n.reserve(); now != reserve {
				t.Errorf("the reserve is %s, and was %s", now, reserve)
			}

			t.Log("they are pulled again, and a writer takes what comes free")
			testnode.Must(t, n.ballast.Truncate(0), n.disk.Sync(t.Context()))
			pull()
			n.jam()
			stop := func() {}
			if fs != disk.Btrfs { // there no space can be reserved for a database, and the writer may win
				stop = n.keepWriting()
			}
			n.prunesTo(clean, "", "2 unused images")
			stop()

			t.Log("only a container without a log can go")
			testnode.Must(t, n.ballast.Truncate(0), n.disk.Sync(t.Context()))
			n.instance("fallocate -l 16M /core") // more than jam has borrowed
			n.jam()
			n.prunesTo(clean, "", "1 old container")

			testnode.Must(t, n.ballast.Truncate(0), n.disk.Sync(t.Context()), n.Runtime.Kill())
			n.startRuntime()
			n.instance("true")
			n.hasImages("pinned")
		})
	}
}

// TestPruneAfterFailures: what else a full disk does to a deletion.
func TestPruneAfterFailures(t *testing.T) {
	t.Parallel()
	need.Long(t)
	n, ctx := startJammed(t, disk.Ext4), t.Context()
	clean := n.stored()

	t.Log("an imported image loses no file, and the error names the way out")
	n.importInto("k8s.io", "imported")
	for i := range 2 {
		file, written := filepath.Join(n.pod.Config.GetLogDirectory(), fmt.Sprint("app/0.log.20260101-00000", i)), time.Now().Add(time.Duration(i-3)*time.Minute)
		testnode.Must(t, os.WriteFile(file, make([]byte, 4<<20), 0o600), os.Chtimes(file, written, written))
	}
	n.jam()
	before := n.stored()
	t.Log(n.saysAlone(t, "prune --yes --include unpullable-images", fails, "`cleave prune --include unpullable-images,rotated-logs`"))
	if got := n.stored(); got != before {
		t.Errorf("containerd has %s, want %s", got, before)
	}
	n.prunesTo(clean, "--include unpullable-images,rotated-logs", "1 rotated log of a pod, 1 image that can't be pulled again")
	testnode.Must(t, n.ballast.Truncate(0))

	t.Log("the snapshotter could not write its database")
	n.pull("v1")
	database := filepath.Join(ondisk.SnapshotterRoot(n.Runtime.Root(), ondisk.Overlay), "metadata.db")
	testnode.Must(t, exec.CommandContext(ctx, "chattr", "+i", database).Run())
	_, err := n.Client.Images.RemoveImage(ctx, &runtimeapi.RemoveImageRequest{Image: &runtimeapi.ImageSpec{Image: shopImages + "v1"}})
	testnode.Must(t, err, exec.CommandContext(ctx, "chattr", "-i", database).Run())
	n.prunes("", "1 leftover")

	t.Log("a prune was killed just after it had unlinked a blob")
	built, err := image.Payload("v1", []image.Layer{{Name: "v1", Bytes: 4 << 20}})
	testnode.Must(t, err)
	manifest, err := built.Manifest()
	n.pull("v1")
	testnode.Must(t, err, os.Remove(n.content("blobs/sha256/"+manifest.Layers[0].Digest.Hex)))
	n.pull("v1")
	id, err := n.pod.Create(ctx, pod.ContainerSpec{Name: "other", Image: shopImages + "v1"})
	testnode.Must(t, err, n.Client.RemoveContainer(ctx, id))
	n.prunesTo(clean, "", "1 unused image")

	for _, signal := range []os.Signal{os.Interrupt, os.Kill} {
		t.Log("on a full disk, a prune gets a signal at its first blob:", signal)
		n.pull("v1", "v2")
		n.jam()
		before, cmd := n.stored(), n.alone(t, "prune", "--yes")
		limited, cancel := context.WithTimeout(ctx, time.Minute)
		testnode.Must(t, cmd.Start(), wait.Poll(limited, time.Millisecond, nil, func() bool { return n.stored() != before }), cmd.Process.Signal(signal))
		cancel()
		t.Log(cmd.Wait(), n.saysAlone(t, "prune --yes", works))
		testnode.Must(t, snapshot.NewStore(n.Client.Conn(), "k8s.io").Collect(ctx), n.ballast.Truncate(0))
		if got := n.stored(); got != clean {
			t.Errorf("containerd has %s, want %s", got, clean)
		}
	}

	t.Log("only the download of a broken pull can go")
	lease := &leasesapi.CreateRequest{ID: "1-pull", Labels: map[string]string{"containerd.io/gc.expire": time.Now().Add(24 * time.Hour).Format(time.RFC3339)}}
	_, err = leasesapi.NewLeasesClient(n.Client.Conn()).Create(metadata.AppendToOutgoingContext(ctx, "containerd-namespace", "k8s.io"), lease)
	testnode.Must(t, err)
	n.download(metadata.AppendToOutgoingContext(ctx, "containerd-lease", lease.GetID()), contentapi.WriteAction_WRITE)
	testnode.Must(t, n.Runtime.Kill())
	n.startRuntime()
	n.jam()
	n.prunesTo(clean, "", "1 broken pull")
	testnode.Must(t, n.ballast.Truncate(0))

	t.Log("no inode is left")
	n.pull("v1")
	n.instance("touch /core")
	for i := 0; err == nil; i++ {
		err = syscall.Mknod(filepath.Join(n.disk.Path(), fmt.Sprint(i)), syscall.S_IFREG, 0)
	}
	if !errors.Is(err, syscall.ENOSPC) {
		t.Fatal(err)
	}
	n.prunesTo(clean, "", "1 unused image, 1 old container")
	for i := range 100 { // for stopping the pod
		testnode.Must(t, os.Remove(filepath.Join(n.disk.Path(), fmt.Sprint(i))))
	}
}

// download writes 4 MiB of a blob from its beginning.
func (n *jammedNode) download(ctx context.Context, action contentapi.WriteAction) {
	n.t.Helper()
	stream, err := contentapi.NewContentClient(n.Client.Conn()).Write(metadata.AppendToOutgoingContext(ctx, "containerd-namespace", "k8s.io"))
	testnode.Must(n.t, err)
	testnode.Must(n.t, stream.Send(&contentapi.WriteContentRequest{Action: action, Ref: "layer", Data: make([]byte, 4<<20)}))
	_, err = stream.Recv()
	testnode.Must(n.t, err)
}

// TestPruneWithoutContainerd: on a full disk it deletes what files prove and nothing else, and containerd starts again.
func TestPruneWithoutContainerd(t *testing.T) {
	t.Parallel()
	n, ctx := startJammed(t, disk.Ext4), t.Context()
	n.pull("v1")
	const crash = "echo crash; fallocate -l 8M /core"
	old, mounted, newest := n.instance(crash), n.instance(crash), n.instance(crash)
	files, err := ondisk.Read(n.Runtime.Root(), "k8s.io", func(ondisk.Container) string { return "" })
	testnode.Must(t, err)
	at := t.TempDir()
	testnode.Must(t, syscall.Mount("overlay", at, "overlay", 0, fmt.Sprintf("lowerdir=%s,upperdir=%s,workdir=%[2]s/../work", t.TempDir(), files.Upper(mounted))))
	defer func() { testnode.Must(t, syscall.Unmount(at, 0)) }()
	n.download(ctx, contentapi.WriteAction_WRITE)

	logs, cfg, earlier := n.pod.Config.GetLogDirectory(), n.Cleave.Config().Filesystems, time.Now().Add(-time.Hour)
	stays := map[string]bool{
		logs + "/app/0.log": true, logs + "/app/1.log": false, logs + "/app/3.log": true,
		files.Upper(old) + "/core": false, files.Upper(mounted) + "/core": true, files.Upper(newest) + "/core": true,
	}
	for i, name := range []string{"deleted", "waiting"} {
		folder := filepath.Join(cfg.Logs, fmt.Sprintf("shop_%s_%032d", name, i))
		testnode.Must(t, os.MkdirAll(folder+"/app", 0o755), os.WriteFile(folder+"/app/0.log", []byte("line"), 0o600), os.Chtimes(folder, earlier, earlier))
		testnode.Must(t, os.Chtimes(folder+"/app/0.log", earlier, earlier))
		stays[folder] = name == "waiting"
	}
	testnode.Must(t, os.Mkdir(filepath.Join(cfg.NodeFS, "pods", fmt.Sprintf("%032d", 1)), 0o755))
	n.fill()

	testnode.Must(t, syscall.Kill(n.Runtime.PID(), syscall.SIGSTOP))
	began := time.Now()
	text := n.saysAlone(t, "prune", works, `2 old containers`, `\n! [^\n]*is frozen`)
	if took := time.Since(began); strings.Contains(text, "broken pull") || strings.Count(text, "\n! ") != 1 || took > 15*time.Second {
		t.Errorf("after %v, want one problem and no download of a containerd that hangs:\n%s", took, text)
	}
	testnode.Must(t, n.Runtime.Kill())
	n.prunesTo(n.stored(), "", "1 leftover, 1 broken pull, 2 old containers")
	n.saysAlone(t, "prune", works+"Nothing was found[^\n]*\n! containerd is not running[^\n]*`systemctl start containerd`[^\n]*\n$")
	if out, err := n.alone(t, "prune", "--yes").CombinedOutput(); err == nil || !strings.Contains(string(out), "images were not searched") {
		t.Errorf("a prune that could do nothing has ended with %v:\n%s", err, out)
	}
	for path, want := range stays {
		if _, err := os.Stat(path); (err == nil) != want {
			t.Errorf("%s should stay: %t; got %v", path, want, err)
		}
	}

	n.startRuntime()
	n.download(ctx, contentapi.WriteAction_COMMIT)
	n.instance("true" + stay)
	n.saysAlone(t, "prune --yes", works, `\nDeleted 1 unused image, 3 old containers\.`)

	t.Log("a disk that has the room needs no runtime")
	testnode.Must(t, n.ballast.Truncate(0), n.Runtime.Kill())
	n.saysAlone(t, "prune --yes --free 1Mi", works, "containerd is not running")
	n.startRuntime()
}
