package integration

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/runtime"
	"github.com/cleave-cri/cleave/snapshot"
)

// TestSplitPutsBytesWhereTheyBelong: layers are on the image filesystem, containers' writes on the
// other, and all of it is removed again.
func TestSplitPutsBytesWhereTheyBelong(t *testing.T) {
	t.Parallel()
	for _, kind := range []disk.FS{disk.Ext4, disk.XFS} {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			if kind != disk.Ext4 {
				need.Long(t)
			}
			n := startSplit(t, kind, 1)
			ctx := bounded(t)
			images, containers := n.Disks["images"], n.Disks["containers"]
			const ref = "example.org/layered:1"
			big, err := image.Random(7, 5, 2<<20)
			if err != nil {
				t.Fatal(err)
			}
			n.Push(ctx, t, ref, big)
			testnode.Pull(ctx, t, n.Client, node.BusyboxImage)
			imagesBefore, containersBefore := usedBytes(t, images), usedBytes(t, containers)
			testnode.Pull(ctx, t, n.Client, ref)
			if grown := usedBytes(t, images) - imagesBefore; grown < 10<<20 || grown > 12<<20 {
				t.Errorf("a pull of 10 MiB of layers took %d bytes of the image filesystem", grown)
			}
			if grown := usedBytes(t, containers) - containersBefore; grown > leakBytes {
				t.Errorf("a pull took %d bytes of the containers' filesystem", grown)
			}

			imagesBefore = usedBytes(t, images)
			p, id := n.writer(ctx, t, "writer", 20)
			if grown := usedBytes(t, containers) - containersBefore; grown < 20<<20 || grown > 22<<20 {
				t.Errorf("20 MiB written took %d bytes of the containers' filesystem", grown)
			}
			// The sandbox image was unpacked meanwhile; it is another busybox.
			s := n.status(ctx, t)
			if s.Store.Container.Writable.Count != 2 || s.Store.Image.Writable.Count != 0 || s.Store.Container.Layers.Count != 0 || s.Store.Image.Layers.Count < 6 {
				t.Errorf("the snapshotter counts %+v and %+v", s.Store.Image, s.Store.Container)
			}
			info, err := n.Client.Images.ImageFsInfo(ctx, &runtimeapi.ImageFsInfoRequest{})
			if err != nil {
				t.Fatal(err)
			}
			if got := info.GetImageFilesystems()[0].GetFsId().GetMountpoint(); got != n.cfg.Snapshotter.ImageRoot {
				t.Errorf("containerd names %q as image filesystem, want %q", got, n.cfg.Snapshotter.ImageRoot)
			}
			eventually(ctx, t, "containerd's own figure of the writable layer", func() (string, bool) {
				s, err := n.Client.Stats(ctx, id)
				used := s.GetWritableLayer().GetUsedBytes().GetValue()
				return fmt.Sprint(used, err), err == nil && used >= 20<<20 && used < 21<<20
			})
			if got := n.cleave(ctx, t, "snapshotter", "status"); !strings.Contains(got, "writable") || !strings.Contains(got, "fence:       open") {
				t.Errorf("status says:\n%s", got)
			}

			if err := p.Remove(ctx); err != nil {
				t.Fatal(err)
			}
			waitFreed(ctx, t, containers, containersBefore)
			if _, err := n.Client.Images.RemoveImage(ctx, &runtimeapi.RemoveImageRequest{Image: &runtimeapi.ImageSpec{Image: ref}}); err != nil {
				t.Fatal(err)
			}
			waitFreed(ctx, t, images, imagesBefore-10<<20)
			n.checkOffline(ctx, t)
		})
	}
}

// TestClosedFenceServesReads removes a root's marker, as if another disk were in its place: nothing
// is created or deleted, containers keep running, and everything works again when the marker is
// back, without a restart.
func TestClosedFenceServesReads(t *testing.T) {
	t.Parallel()
	n := startSplit(t, disk.XFS, 1)
	ctx := bounded(t)
	testnode.Pull(ctx, t, n.Client, node.BusyboxImage)
	p, id := n.writer(ctx, t, "stays", 3)
	marker := filepath.Join(n.cfg.Snapshotter.ContainerRoot, "cleave-root.json")
	before := n.folders(t)

	n.stop(t, syscall.SIGTERM)
	if err := os.Rename(marker, marker+".away"); err != nil {
		t.Fatal(err)
	}
	n.start(ctx, t)
	if out := n.cleave(ctx, t, "snapshotter", "status"); !strings.Contains(out, "CLOSED") || !strings.Contains(out, n.cfg.Snapshotter.ContainerRoot) {
		t.Errorf("status says:\n%s", out)
	}
	if s := n.status(ctx, t); !s.Store.Fence.Closed || len(s.Store.Fence.Reasons) == 0 {
		t.Errorf("the fence is open: %+v", s.Store.Fence)
	}
	if _, err := n.Client.Exec(ctx, id, "true"); err != nil {
		t.Errorf("the container does not run on: %v", err)
	}
	// The reads: containerd lists and mounts the existing snapshots.
	inventory, err := snapshot.NewStore(n.Client.Conn(), "k8s.io").Inventory(ctx)
	if err != nil || !slices.ContainsFunc(inventory.Layers, func(l snapshot.Layer) bool { return l.Snapshotter == "cleave" && l.ContainerID == id }) {
		t.Errorf("the snapshots can't be listed: %v %v", inventory.Layers, err)
	}
	if _, err := n.Client.Run(ctx, n.PodSpec("refused")); err == nil || !strings.Contains(err.Error(), n.cfg.Snapshotter.ContainerRoot) {
		t.Errorf("a new pod gives %v, want an error that names the root", err)
	}
	if err := p.Remove(ctx); err != nil { // containerd forgets it, but the snapshotter keeps it
		t.Errorf("remove the pod: %v", err)
	}
	n.collectWithout(ctx, t) // it asks the snapshotter now, not later
	if diff := cmp.Diff(before, n.folders(t)); diff != "" {
		t.Errorf("folders (-before +now):\n%s", diff)
	}

	if err := os.Rename(marker+".away", marker); err != nil {
		t.Fatal(err)
	}
	n.waitPoked(ctx, t)
	eventually(ctx, t, "the removed pod's snapshots to go", func() (string, bool) {
		c := n.status(ctx, t).Store.Container
		return fmt.Sprintf("%+v", c), c.Writable.Count == 0 && c.Trash.Entries == 0
	})
	if _, id := n.writer(ctx, t, "new", 1); id == "" {
		t.Error("no new container")
	}
}

// TestMigrationAndBack moves a node with pods to the split snapshotter and back again, in the steps
// of docs/snapshotter.md.
func TestMigrationAndBack(t *testing.T) {
	t.Parallel()
	n := prepareSplit(t, disk.Ext4)
	ctx := bounded(t)
	testnode.Pull(ctx, t, n.Client, node.BusyboxImage)
	old, oldID := n.writer(ctx, t, "old", 2)
	containers := n.Disks["containers"]

	n.migrate(ctx, t, 1)
	if _, err := n.Client.Exec(ctx, oldID, "true"); err != nil {
		t.Errorf("a container from before does not run on: %v", err)
	}
	// The image is unpacked again by the first container, not pulled.
	if err := n.Registry.Slow(node.BusyboxImage, time.Hour); err != nil {
		t.Fatal(err)
	}
	before := usedBytes(t, containers)
	fresh, freshID := n.writer(ctx, t, "new", 5)
	if grown := usedBytes(t, containers) - before; grown < 5<<20 {
		t.Errorf("a new container took %d bytes of the containers' filesystem, want 5 MiB", grown)
	}
	inventory, err := snapshot.NewStore(n.Client.Conn(), "k8s.io").Inventory(ctx)
	if err != nil {
		t.Fatal(err)
	}
	for id, want := range map[string]string{oldID: "overlayfs", freshID: "cleave"} {
		if !slices.ContainsFunc(inventory.Layers, func(l snapshot.Layer) bool { return l.ContainerID == id && l.Snapshotter == want }) {
			t.Errorf("container %s is not on %s", id, want)
		}
	}
	if err := old.Remove(ctx); err != nil {
		t.Errorf("remove the pod from before: %v", err)
	}

	if err := fresh.Remove(ctx); err != nil {
		t.Fatal(err)
	}
	out, err := exec.CommandContext(ctx, cleave.Path(t), "containerd-config", "--remove", "--config", n.file, "--containerd-config", n.Runtime.ConfigFile()).CombinedOutput()
	if err != nil || !strings.Contains(string(out), "is removed") {
		t.Fatalf("%v: %s", err, out)
	}
	if err := n.Runtime.Restart(ctx); err != nil {
		t.Fatal(err)
	}
	n.stop(t, syscall.SIGTERM)
	before = usedBytes(t, containers)
	if _, id := n.writer(ctx, t, "back", 5); id == "" {
		t.Error("no container")
	}
	if grown := usedBytes(t, containers) - before; grown > leakBytes {
		t.Errorf("back on overlayfs, a container took %d bytes of the containers' filesystem", grown)
	}
}

// TestCTD63_RemovalWhileDownLeaksNothing: containerd forgets removals that it could not report to
// the snapshotter; the poke after the start makes up for it.
func TestCTD63_RemovalWhileDownLeaksNothing(t *testing.T) {
	t.Parallel()
	for _, kind := range []disk.FS{disk.Ext4, disk.XFS} {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			if kind != disk.Ext4 {
				need.Long(t)
			}
			n := startSplit(t, kind, 1)
			ctx := bounded(t)
			containers := n.Disks["containers"]
			testnode.Pull(ctx, t, n.Client, node.BusyboxImage)
			// Once before, so that permanent files already exist.
			first, _ := n.writer(ctx, t, "first", 1)
			if err := first.Remove(ctx); err != nil {
				t.Fatal(err)
			}
			eventually(ctx, t, "the first pod to be gone", func() (string, bool) {
				// Snapshots that are removed during a collection of containerd's wait for its next
				// one.
				n.collect(ctx, t)
				c := n.status(ctx, t).Store.Container
				return fmt.Sprintf("%+v", c), c.Writable.Count == 0 && c.Trash.Entries == 0
			})
			before := usedBytes(t, containers)
			_, id := n.writer(ctx, t, "writer", 20)
			n.stop(t, syscall.SIGKILL)
			if err := n.Client.RemoveContainer(ctx, id); err != nil {
				t.Fatal(err)
			}
			// Then containerd's collection fails, and is not repeated automatically.
			eventually(ctx, t, "containerd's collection to fail", func() (string, bool) {
				log, err := os.ReadFile(n.Runtime.LogFile())
				return fmt.Sprint(err), strings.Contains(string(log), "snapshot garbage collection failed")
			})
			// xfs frees late, so the first pod's space may have come back only now.
			if now := usedBytes(t, containers); now < before+16<<20 {
				t.Fatalf("the space is free while the snapshotter is down: %d, %d before", now, before)
			}
			n.start(ctx, t)
			n.waitPoked(ctx, t)
			waitFreed(ctx, t, containers, before)
		})
	}
}

// TestRestartsDisturbNoContainer stops or kills the snapshotter and containerd, and restarts them,
// under a running container.
func TestRestartsDisturbNoContainer(t *testing.T) {
	t.Parallel()
	n := startSplit(t, disk.Ext4, 1)
	ctx := bounded(t)
	testnode.Pull(ctx, t, n.Client, node.BusyboxImage)
	_, id := n.writer(ctx, t, "stays", 3)
	for i, step := range []struct {
		name string
		do   func() error
	}{
		{"snapshotter stopped and started", func() error { n.stop(t, syscall.SIGTERM); n.start(ctx, t); return nil }},
		{"snapshotter killed and started", func() error { n.stop(t, syscall.SIGKILL); n.start(ctx, t); return nil }},
		{"containerd restarted", func() error { return n.Runtime.Restart(ctx) }},
		{"containerd killed and started", func() error {
			if err := n.Runtime.Kill(); err != nil {
				return err
			}
			return n.Runtime.Start(ctx)
		}},
		{"both killed, containerd first back", func() error {
			n.stop(t, syscall.SIGKILL)
			if err := n.Runtime.Kill(); err != nil {
				return err
			}
			if err := n.Runtime.Start(ctx); err != nil {
				return err
			}
			n.start(ctx, t)
			return nil
		}},
	} {
		if err := step.do(); err != nil {
			t.Fatalf("%s: %v", step.name, err)
		}
		n.waitPoked(ctx, t)
		// A containerd that starts while the snapshotter is away loses its images for the CRI; it
		// is informed about them later.
		eventually(ctx, t, step.name+": CRI's images", func() (string, bool) {
			got, err := n.Client.Images.ImageStatus(ctx, &runtimeapi.ImageStatusRequest{Image: &runtimeapi.ImageSpec{Image: node.BusyboxImage}})
			return fmt.Sprint(got, err), err == nil && got.GetImage() != nil
		})
		out, err := n.Client.Exec(ctx, id, "sh", "-c", "echo more >> /small; wc -l < /small; stat -c %s /big")
		if want := fmt.Sprintf("%d\n%d\n", i+1, 3<<20); err != nil || out != want {
			t.Errorf("%s: the container says %q (%v), want %q", step.name, out, err, want)
		}
		p, _ := n.writer(ctx, t, fmt.Sprintf("new-%d", i), 1)
		if err := p.Remove(ctx); err != nil {
			t.Errorf("%s: %v", step.name, err)
		}
	}
	// While the snapshotter is away, containers keep running, and a new pod fails at once.
	n.stop(t, syscall.SIGTERM)
	if _, err := n.Client.Exec(ctx, id, "true"); err != nil {
		t.Errorf("without the snapshotter: %v", err)
	}
	began := time.Now()
	if _, err := n.Client.Run(ctx, n.PodSpec("refused")); err == nil || time.Since(began) > 20*time.Second {
		t.Errorf("a pod without the snapshotter: %v after %v, want an error soon", err, time.Since(began))
	}
}

// TestOfferedSocketBridgesARestart: with a socket held by a service manager, calls wait while the
// snapshotter is away, and a containerd that starts then keeps its images.
func TestOfferedSocketBridgesARestart(t *testing.T) {
	t.Parallel()
	n := prepareSplit(t, disk.Ext4)
	ctx := bounded(t)
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: n.cfg.Snapshotter.Endpoint.Path(), Net: "unix"})
	if err != nil {
		t.Fatal(err)
	}
	l.SetUnlinkOnClose(false)
	if n.offered, err = l.File(); err != nil {
		t.Fatal(err)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.offered.Close(); err != nil {
			t.Error(err)
		}
	})
	n.migrate(ctx, t, 1)
	testnode.Pull(ctx, t, n.Client, node.BusyboxImage)
	n.writer(ctx, t, "before", 1) // the sandbox's image is there, too

	n.stop(t, syscall.SIGTERM)
	ran := make(chan error, 1)
	run := func(name string) {
		go func() { _, err := n.Client.Run(ctx, n.PodSpec(name)); ran <- err }()
	}
	run("waits")
	queued := func() (string, bool) {
		table, err := os.ReadFile("/proc/net/unix")
		for line := range strings.Lines(string(table)) {
			// A connection that was not accepted yet has the listener's path and no inode.
			if f := strings.Fields(line); len(f) == 8 && f[7] == n.cfg.Snapshotter.Endpoint.Path() && f[6] == "0" {
				return "", true
			}
		}
		return fmt.Sprint("not connected ", err), false
	}
	refused := false
	eventually(ctx, t, "containerd to wait", func() (string, bool) {
		select {
		case err := <-ran:
			// The call was sent on the old connection at the moment of its end; containerd then
			// returns Unavailable until it has reconnected.
			t.Logf("a pod was refused: %v", err)
			refused = true
		default:
		}
		_, waits := queued()
		return "not connected", waits || refused
	})
	connected := time.Now()
	n.start(ctx, t)
	away := time.Since(connected)
	const late = 800 * time.Millisecond
	var failed error
	if !refused {
		// containerd gives a connection a second (its grpc.ConnectParams have no
		// MinConnectTimeout).
		failed = <-ran
		refused = failed != nil && status.Code(failed) == codes.Unavailable && away > late
		t.Logf("the snapshotter was away for %s: %v", away.Round(time.Millisecond), failed)
	}
	if refused {
		n.waitPoked(ctx, t)
		run("after")
		failed = <-ran
	}
	if failed != nil {
		t.Errorf("a pod begun while the snapshotter was away, or after: %v", failed)
	}
	n.waitPoked(ctx, t)

	n.stop(t, syscall.SIGKILL)
	if err := n.Runtime.Kill(); err != nil {
		t.Fatal(err)
	}
	go func() { ran <- n.Runtime.Start(ctx) }()
	eventually(ctx, t, "the new containerd to wait", queued)
	connected = time.Now()
	n.start(ctx, t)
	away = time.Since(connected)
	if err := <-ran; err != nil {
		t.Fatal(err)
	}
	listed := func() (string, bool) {
		got, err := n.Client.Images.ImageStatus(ctx, &runtimeapi.ImageStatusRequest{Image: &runtimeapi.ImageSpec{Image: node.BusyboxImage}})
		return fmt.Sprint(got, err), got.GetImage() != nil
	}
	if away > late { // containerd may have given up; then the snapshotter brings the image back
		eventually(ctx, t, "the list of images", listed)
		return
	}
	if got, ok := listed(); !ok {
		t.Errorf("the image is lost: %s", got)
	}
	n.waitPoked(ctx, t)
	if log, err := os.ReadFile(n.log); err != nil || strings.Contains(string(log), "had left out while the snapshotter was away") {
		t.Errorf("containerd had left out images (%v):\n%s", err, runtime.Tail(n.log, 20))
	}
}

// TestCTD32_AnotherContainerdDeletesNothing connects a containerd with a fresh root, which would
// remove every snapshot that it does not know: beside the known one, and in its place.
func TestCTD32_AnotherContainerdDeletesNothing(t *testing.T) {
	t.Parallel()
	n := startSplit(t, disk.Ext4, 1)
	ctx := bounded(t)
	testnode.Pull(ctx, t, n.Client, node.BusyboxImage)
	_, id := n.writer(ctx, t, "stays", 3)
	before := n.folders(t)
	if len(before) < 3 {
		t.Fatalf("folders: %v", before)
	}

	binaries, err := bin.Get(ctx, os.Stderr, "containerd", "shim")
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(n.Run.Dir(), "ctd2")
	fresh, err := runtime.New(runtime.Options{
		Dir: dir, Containerd: binaries[0], Shim: binaries[1], Env: n.Run.Env(), Imports: []string{filepath.Join(dir, "conf.d", "*.toml")},
	})
	if err != nil {
		t.Fatal(err)
	}
	n.useIn(ctx, t, fresh, 1)
	if err := fresh.Start(ctx); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := fresh.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
	// poke makes the fresh one remove snapshots that it does not know.
	poke := func() {
		t.Helper()
		conn, err := grpc.NewClient("unix://"+fresh.Socket(), grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			t.Fatal(err)
		}
		if err := snapshot.NewStore(conn, "k8s.io").Poke(ctx, "cleave"); err != nil {
			t.Logf("the poke says %v", err)
		}
		if err := conn.Close(); err != nil {
			t.Error(err)
		}
	}
	refused := n.status(ctx, t).Calls.Refused
	poke()
	eventually(ctx, t, "a deletion to be refused", func() (string, bool) {
		s := n.status(ctx, t)
		return fmt.Sprintf("%+v", s.Calls), s.Calls.Refused > refused
	})
	check := func(when string) {
		t.Helper()
		now := n.folders(t)
		for _, f := range before {
			if !slices.Contains(now, f) {
				t.Errorf("%s: %s is gone", when, f)
			}
		}
	}
	check("beside the known containerd")

	// In its place: the snapshotter is configured for the fresh one.
	if err := n.Runtime.Kill(); err != nil {
		t.Fatal(err)
	}
	n.stop(t, syscall.SIGTERM)
	own := n.cfg.Runtime.Endpoint
	n.cfg.Runtime.Endpoint = config.Endpoint(fresh.Socket())
	n.writeConfig(t)
	n.start(ctx, t)
	eventually(ctx, t, "the fresh one to be refused", func() (string, bool) {
		s := n.status(ctx, t)
		return fmt.Sprintf("%+v", s.Containerd), s.Containerd.PID == 0 && strings.Contains(s.Containerd.Reason, "belong to")
	})
	poke()
	eventually(ctx, t, "a deletion to be refused", func() (string, bool) {
		s := n.status(ctx, t)
		return fmt.Sprintf("%+v", s.Calls), s.Calls.Refused > 0
	})
	check("in the place of the known containerd")

	// And back.
	n.stop(t, syscall.SIGTERM)
	n.cfg.Runtime.Endpoint = own
	n.writeConfig(t)
	n.start(ctx, t)
	if err := n.Runtime.Start(ctx); err != nil {
		t.Fatal(err)
	}
	n.waitPoked(ctx, t)
	check("back again")
	if out, err := n.Client.Exec(ctx, id, "stat", "-c", "%s", "/big"); err != nil || out != fmt.Sprintln(3<<20) {
		t.Errorf("the container says %q, %v", out, err)
	}
}
