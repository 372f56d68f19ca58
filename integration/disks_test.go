package integration

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/v1/mutate"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/internal/install/disks"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/pod"
)

// movingNode is a node whose containerd's files move to other disks. The test does what systemd would.
type movingNode struct {
	*splitNode
	t      *testing.T
	disks  disks.Node
	layout disks.Layout
	// mountpoint is where the image disk is mounted.
	mountpoint string
}

// appImage has a volume, and a second layer that deletes a file of the first.
const appImage = "images.test/app:1"

func newMovingNode(t *testing.T, kind disk.FS, split bool) *movingNode {
	t.Helper()
	n := &movingNode{splitNode: prepareSplit(t, kind), t: t}
	n.mountpoint = filepath.Join(n.Run.Dir(), "second")
	n.sh(`mkdir "$1"; mount --bind "$2" "$1"`, n.mountpoint, n.Disks["images"].Path())
	n.cfg.Snapshotter.ImageRoot = filepath.Join(n.mountpoint, "cleave")
	n.writeConfig(t)
	n.disks = disks.Node{StateDir: n.cfg.StateDir, Out: io.Discard, Problem: filepath.Join(n.Run.Dir(), "problem")}
	n.layout = disks.Layout{Root: n.Runtime.Root(), Namespace: "k8s.io", Images: disks.Disk{Folder: n.cfg.Snapshotter.ImageRoot, Apart: true}}
	if split {
		n.layout.Containers, n.layout.Database = disks.Disk{Folder: n.cfg.Snapshotter.ContainerRoot, Apart: true}, n.cfg.Snapshotter.Database
	}
	n.pushApp(appImage)
	return n
}

// pushApp makes an image like [appImage], whose second layer no other has, and pulls it.
func (n *movingNode) pushApp(ref string) {
	t := n.t
	t.Helper()
	ctx := bounded(t)
	app, err := image.Busybox(ctx, image.Config{Volumes: []string{"/data"}, Files: map[string]string{"/kept": "kept", "/deleted": "deleted"}})
	testnode.Must(t, err)
	payload, err := image.Payload(ref, []image.Layer{{Name: path.Base(ref), Bytes: 1 << 20, Links: map[string]string{".wh.deleted": "."}}})
	testnode.Must(t, err)
	layers, err := payload.Layers()
	testnode.Must(t, err)
	app, err = mutate.AppendLayers(app, layers...)
	testnode.Must(t, err)
	n.Push(ctx, t, ref, app)
	testnode.Pull(ctx, t, n.Client, ref)
}

func (n *movingNode) sh(script string, args ...string) string {
	n.t.Helper()
	out, err := exec.CommandContext(n.t.Context(), "sh", append([]string{"-ec", script, "sh"}, args...)...).CombinedOutput()
	if err != nil {
		n.t.Fatalf("%s %q: %v: %s", script, args, err, out)
	}
	return strings.TrimSpace(string(out))
}

func (n *movingNode) down() {
	n.t.Helper()
	testnode.Must(n.t, n.Runtime.Stop(bounded(n.t)))
	if n.cmd != nil {
		n.stop(n.t, syscall.SIGTERM)
	}
}

func (n *movingNode) attach() error {
	return n.disks.Attach(bounded(n.t))
}

func (n *movingNode) up() {
	n.t.Helper()
	ctx := bounded(n.t)
	testnode.Must(n.t, n.attach())
	if n.layout.Split() {
		n.start(ctx, n.t)
	}
	testnode.Must(n.t, n.Runtime.Start(ctx))
	if n.layout.Split() {
		n.waitPoked(ctx, n.t)
	}
	testnode.Await(n.t, "the client has reconnected", patience, func() error {
		_, err := runtimeapi.NewRuntimeServiceClient(n.Client.Conn()).Version(ctx, &runtimeapi.VersionRequest{})
		return err
	})
}

// prepare does what an install does before it restarts containerd.
func (n *movingNode) prepare() {
	n.t.Helper()
	ctx := bounded(n.t)
	testnode.Must(n.t, n.disks.Copy(ctx, n.layout), n.disks.Want(ctx, n.layout))
	if n.layout.Split() {
		n.useIn(ctx, n.t, n.Runtime, 0)
	}
}

// killAttaching runs the unit's command again and again, and kills it a little later each time, until it ends by itself.
func (n *movingNode) killAttaching() {
	n.t.Helper()
	program := cleave.Path(n.t)
	for kills, limit := 0, time.Millisecond; ; kills, limit = kills+1, limit+limit/20+time.Millisecond/2 {
		ctx, cancel := context.WithTimeout(n.t.Context(), limit)
		out, err := exec.CommandContext(ctx, program, "mount-disks", "--state-dir", n.cfg.StateDir).CombinedOutput()
		killed := ctx.Err() != nil
		if cancel(); err == nil {
			n.t.Log("it was killed", kills, "times")
			return
		} else if !killed || limit > patience {
			n.t.Fatalf("after %d kills: %v: %s", kills, errors.Join(err, os.Remove("/run/cleave/disks-problem")), out)
		}
	}
}

// run starts a container of the app, which has to find the image's files as they were pulled.
func (n *movingNode) run(name string) (*pod.Pod, string) {
	n.t.Helper()
	return n.runImage(name, appImage)
}

func (n *movingNode) runImage(name, ref string) (*pod.Pod, string) {
	n.t.Helper()
	ctx := bounded(n.t)
	p := testnode.Sandbox(ctx, n.t, n.Client, n.PodSpec(name))
	id, err := p.Start(ctx, pod.ContainerSpec{Name: name, Image: ref, Command: []string{"sleep", "86400"}})
	testnode.Must(n.t, err)
	n.in(id, "echo "+name+" >/layer; echo "+name+" >/data/volume")
	n.intact(name, id)
	return p, id
}

func (n *movingNode) in(id, script string) string {
	n.t.Helper()
	out, err := n.Client.Exec(bounded(n.t), id, "sh", "-ec", script)
	testnode.Must(n.t, err)
	return out
}

func (n *movingNode) intact(name, id string) {
	n.t.Helper()
	// ls reads the layers' folders, which the kernel may not have cached.
	if got, want := n.in(id, "ls /bin | grep -x sleep; test ! -e /deleted; stat -c %Y /bin; cat /layer /data/volume /kept; touch /new /data/new"), "sleep\n0\n"+name+"\n"+name+"\nkept"; got != want {
		n.t.Errorf("container %s finds %q, want %q", name, got, want)
	}
}

func (n *movingNode) sandboxes() int {
	n.t.Helper()
	list, err := runtimeapi.NewRuntimeServiceClient(n.Client.Conn()).ListPodSandbox(bounded(n.t), &runtimeapi.ListPodSandboxRequest{})
	testnode.Must(n.t, err)
	return len(list.GetItems())
}

func eachLayout(t *testing.T, run func(*testing.T, bool)) {
	t.Parallel()
	for name, split := range map[string]bool{"both": false, "split": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			run(t, split)
		})
	}
}

// The compressed layers are discarded first, so containerd can't hide a lost layer by unpacking it again.
func TestMoveSurvivesKills(t *testing.T) {
	eachLayout(t, func(t *testing.T, split bool) {
		n := newMovingNode(t, disk.Ext4, split)
		old, oldID := n.run("old")
		n.sh(`find "$1"/*content*/blobs -type f -size +500k -delete`, n.layout.Root)
		n.prepare()
		if err := n.attach(); err != nil || n.disks.Attached() == nil {
			t.Fatalf("under a running containerd: %v, and the files have moved", err)
		}
		n.down()
		n.killAttaching()
		n.up()
		testnode.Must(t, n.disks.Free(t.Context()))
		if n.sh(`ls -d "$1"/*content*.cleave-old`, n.layout.Root) == "" {
			t.Error("the old copy is gone before the install has succeeded")
		}
		testnode.Must(t, n.disks.Settle(t.Context()), n.disks.Free(t.Context()))
		n.intact("old", oldID)
		fresh, freshID := n.run("fresh")
		if got := n.sh(`grep -rlx fresh "$1" | wc -l`, n.mountpoint); (got == "0") != split {
			t.Errorf("the image disk has %s files that a container has written", got)
		}
		testnode.Must(t, old.Remove(bounded(t)))
		testnode.AwaitTrue(t, "the old copies are gone", patience, func() bool { return n.disks.Free(t.Context()) == nil && !n.disks.HasOld() })

		testnode.Must(t, n.disks.WantBack(bounded(t)))
		n.down()
		copied := n.layout
		copied.Images.Folder += "-copy"
		n.sh(`cp -a "$1" "$2"`, n.layout.Images.Folder, copied.Images.Folder)
		n.killAttaching()
		n.up()
		if move, err := n.disks.Examine(copied); err == nil && !move.Inherits {
			t.Error("a move would overwrite a copy of the node's former disk")
		}
		n.sh(`rm -r "$1"`, copied.Images.Folder)
		n.intact("fresh", freshID)
		n.run("back")
		if _, err := n.disks.Purge(t.Context(), false); err == nil {
			t.Error("a purge has deleted the volume of a running container")
		}
		testnode.Must(t, fresh.Remove(bounded(t)))
		testnode.Await(t, "a purge", patience, func() error { _, err := n.disks.Purge(t.Context(), false); return err })
		if left := n.sh(`grep -c "$1" /proc/self/mountinfo || true; find "$1" "$2" -name '*cleave-old*' -o -name containerd`, n.layout.Root+"/", n.mountpoint); strings.Contains(left, "/") {
			t.Errorf("after the way back there are: %s", left)
		}
	})
}

// Both databases are on the full disk.
func TestFullImageDiskAfterAMove(t *testing.T) {
	t.Parallel()
	for _, kind := range []disk.FS{disk.Ext4, disk.XFS} {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			n := newMovingNode(t, kind, true)
			n.run("first") // containerd has the sandbox image then
			n.prepare()
			n.down()
			n.up()
			ctx := bounded(t)
			fill := func() {
				n.sh(`for block in 1M 1K; do dd if=/dev/zero of="$1/ballast" bs=$block oflag=append conv=notrunc,fsync 2>/dev/null || true; done; ! head -c 8192 /dev/zero >"$1/probe"`, n.mountpoint)
			}
			testnode.Leave(t, filepath.Join(n.mountpoint, "most"), 4<<20)
			fill()
			// So many labels make containerd's database grow.
			spec := n.PodSpec("large")
			spec.Labels = map[string]string{}
			for i := range 300 {
				spec.Labels[fmt.Sprint("label-", i)] = strings.Repeat("x", 3000)
			}
			large := testnode.Sandbox(ctx, t, n.Client, spec)
			p, _ := n.run("app")
			fill()
			n.down()
			n.up()
			testnode.Must(t, p.Remove(ctx), large.Remove(ctx))
			fill()
			_, err := runtimeapi.NewImageServiceClient(n.Client.Conn()).RemoveImage(ctx, &runtimeapi.RemoveImageRequest{Image: &runtimeapi.ImageSpec{Image: appImage}})
			testnode.Must(t, err)
			testnode.Await(t, "the image's room is free", patience, func() error {
				return os.WriteFile(filepath.Join(n.mountpoint, "probe"), make([]byte, 2<<20), 0o600)
			})
		})
	}
}

// boot leaves a node as a boot does: no container runs, and nothing is mounted in containerd's root.
func (n *movingNode) boot() {
	n.t.Helper()
	client := runtimeapi.NewRuntimeServiceClient(n.Client.Conn())
	list, err := client.ListPodSandbox(bounded(n.t), &runtimeapi.ListPodSandboxRequest{})
	testnode.Must(n.t, err)
	for _, p := range list.GetItems() {
		_, err := client.StopPodSandbox(bounded(n.t), &runtimeapi.StopPodSandboxRequest{PodSandboxId: p.GetId()})
		testnode.Must(n.t, err)
	}
	n.down()
	n.sh(`for folder in "$1"/* "$2"; do ! mountpoint -q "$folder" || umount "$folder"; done`, n.layout.Root, filepath.Dir(n.cfg.Snapshotter.Database))
}

// replace mounts a new disk as the image disk, and returns its own path. It gets a copy of the folders.
func (n *movingNode) replace(name string, folders ...string) string {
	n.t.Helper()
	d, err := disk.Make(n.t.Context(), n.Run.Dir(), disk.Spec{Name: name, SizeBytes: 400 << 20})
	testnode.Must(n.t, err)
	for _, folder := range folders {
		n.sh(`cp -a "$1" "$2"`, folder, d.Path())
	}
	n.sh(`umount -l "$1"; mount --bind "$2" "$1"`, n.mountpoint, d.Path())
	return d.Path()
}

func TestDisksAtABoot(t *testing.T) {
	eachLayout(t, func(t *testing.T, split bool) {
		n := newMovingNode(t, disk.Ext4, split)
		n.moved()
		n.run("first")
		folder, first := n.layout.Images.Folder, n.Disks["images"].Path()
		refused := func(when, want string) {
			t.Helper()
			list := `find "$1" "$2" | sort`
			before := n.sh(list, n.mountpoint, n.cfg.Snapshotter.ContainerRoot)
			if err := n.attach(); err == nil || !strings.Contains(n.disks.Failure(), want) || n.sh(list, n.mountpoint, n.cfg.Snapshotter.ContainerRoot) != before {
				t.Fatalf("%s: got %v, want %q and no change", when, err, want)
			}
		}
		restore := func() { n.sh(`umount "$1" || true; mount --bind "$2" "$1"`, n.mountpoint, first) }

		n.down()
		n.replace("early")
		refused("an empty disk under a running container", "systemctl reboot")
		restore()
		n.up()

		n.boot()
		n.sh(`umount "$1"`, n.mountpoint)
		refused("without the disk", "`mount "+n.mountpoint+"`")
		n.sh(`mount --bind "$2" "$1"`, n.mountpoint, first)
		n.replace("theirs")
		n.sh(`mkdir -p "$1/containerd/data"`, folder)
		refused("with another's files", "is not empty")
		restore()
		if n.up(); n.sandboxes() != 1 || n.disks.Failure() != "" {
			t.Errorf("with its disk back the node has %d pods, and says %q", n.sandboxes(), n.disks.Failure())
		}

		n.boot()
		n.replace("copy", folder)
		if n.up(); n.sandboxes() != 1 {
			t.Errorf("on a copy the node has %d pods", n.sandboxes())
		}
		n.run("second")

		n.boot()
		n.replace("empty")
		n.sh(`mkdir -p "$1/local-pv"`, folder)
		n.killAttaching()
		if left := n.sh(`find "$1" -path '*overlayfs/snapshots/*'`, n.layout.Root); left != "" || n.sh(`ls -d "$1/local-pv"`, folder) == "" {
			t.Errorf("containerd's root has layers that no record names:\n%s", left)
		}
		if n.up(); n.sandboxes() != 0 || len(n.Images(bounded(t), t)) != 0 {
			t.Errorf("on an empty disk the node has %d pods, or images", n.sandboxes())
		}
		testnode.Pull(bounded(t), t, n.Client, appImage)
		n.run("third")

		n.boot()
		restore() // its records are of containers that the node has forgotten
		if n.up(); n.sandboxes() != 0 {
			t.Errorf("with its first disk the node has %d pods", n.sandboxes())
		}
		n.run("fourth")

		databases := []string{"*bolt/meta.db"}
		if !split {
			databases = append(databases, "*overlayfs/metadata.db")
		}
		for i, database := range databases {
			n.boot()
			n.sh(`dd if=/dev/urandom of="$(echo "$1"/containerd/$2)" bs=16K count=1 conv=notrunc`, folder, database)
			refused("with a damaged "+database, "is damaged")
			_, remedy, _ := strings.Cut(n.disks.Failure(), "`")
			remedy, _, _ = strings.Cut(remedy, " && systemctl reboot")
			n.sh(remedy)
			n.up()
			testnode.Pull(bounded(t), t, n.Client, appImage)
			n.run(fmt.Sprint("mended-", i))
		}
		if !split {
			return
		}

		n.boot()
		n.sh(`find "$1" -mindepth 1 -delete`, n.layout.Containers.Folder)
		n.up()
		n.run("fifth")

		n.boot()
		testnode.Must(t, n.attach())
		n.sh(`rm -rf "$1" || true`, n.layout.Root) // a common repair; the mount points stay
		n.up()
		testnode.Pull(bounded(t), t, n.Client, appImage)
		n.run("sixth")
		n.collect(bounded(t), t)
		n.checkOffline(bounded(t), t)
	})
}

// ctr runs that program for the node's containerd, in the namespace of Docker.
func (n *movingNode) ctr(script string) string {
	n.t.Helper()
	program, err := bin.Path(n.t.Context(), "ctr")
	testnode.Must(n.t, err)
	return n.sh(`program=$1 socket=$2; ctr() { CONTAINERD_SUPPRESS_DEPRECATION_WARNINGS=true "$program" -a "$socket" -n moby "$@"; }; `+script, program, n.Runtime.Socket())
}

// A snapshot stands for a container: it has no other files. One is from before the move, and one from after it.
func TestOtherContainersOutlastAnEmptyDisk(t *testing.T) {
	eachLayout(t, func(t *testing.T, split bool) {
		n := newMovingNode(t, disk.Ext4, split)
		folder := func(name string) string { return `$(ctr snapshots mounts /x ` + name + ` | cut -d' ' -f4)` }
		create := func(name string) {
			n.ctr("ctr snapshots prepare " + name + "; ctr snapshots label " + name + " containerd.io/gc.root=kept; echo " + name + " >" + folder(name) + "/precious")
		}
		const native = "ctr snapshots --snapshotter native "
		create("old")
		create("removed")
		n.ctr(native + "prepare other; " + native + "label other containerd.io/gc.root=kept")
		const other = "$(" + native + "mounts /x other | cut -d' ' -f4)"
		n.ctr("echo other >" + other + "/precious")
		n.moved()
		create("new")
		n.ctr("ctr snapshots rm removed") // its files outlast its record
		own := n.Disks["images"].Path()

		n.boot()
		n.replace("empty")
		n.killAttaching()
		n.up()
		testnode.Must(t, n.disks.Free(t.Context()))
		if aside := n.layout.Aside(); len(aside) != 2 || !strings.Contains(n.sh(`cat "$1"/snapshots/*/fs/precious`, aside[1]), "old") {
			t.Fatalf("on an empty disk these folders are set aside: %q", aside)
		}
		// Removing a snapshot has containerd clean that snapshotter up.
		n.ctr(native + "prepare brief; " + native + "rm brief; ctr leases create --id gc; ctr leases rm --sync gc")

		n.boot()
		n.replace("another")
		if n.up(); len(n.layout.Aside()) != 2 {
			t.Fatalf("on a second empty disk these folders are set aside: %q", n.layout.Aside())
		}

		n.boot()
		n.sh(`umount "$1"; mount --bind "$2" "$1"`, n.mountpoint, own)
		n.killAttaching()
		n.up()
		if got := n.ctr("cat " + folder("old") + "/precious " + folder("new") + "/precious " + other + "/precious"); got != "old\nnew\nother" || len(n.layout.Aside()) > 0 {
			t.Errorf("with its own disk the node has %q, and has set aside %q", got, n.layout.Aside())
		}
	})
}

func TestRootBehavesAsAMount(t *testing.T) {
	eachLayout(t, func(t *testing.T, split bool) {
		n := newMovingNode(t, disk.Ext4, split)
		n.moved()
		n.run("first")
		root := n.layout.Root
		mounted := func() bool { return n.sh(`mountpoint -q "$1"/*content && echo yes || true`, root) != "" }
		if !split { // the split snapshotter keeps the disk busy
			n.sh(`umount "$1"`, n.mountpoint)
			if err := n.disks.Detach(); err != nil || !mounted() {
				t.Fatalf("a running containerd has lost its folders: %v", err)
			}
			n.sh(`mount --bind "$2" "$1"`, n.mountpoint, n.Disks["images"].Path())
		}
		n.down()
		if err := os.Rename(root, root+".bak"); err == nil {
			t.Fatal("the root was renamed, with the mounts in it")
		}
		if err := n.disks.Detach(); err != nil || !mounted() {
			t.Fatalf("the folders of a disk that is mounted are detached: %v", err)
		}
		n.sh(`umount -l "$1"`, n.mountpoint)
		if err := n.disks.Detach(); err != nil || mounted() {
			t.Fatalf("the folders outlast their disk: %v", err)
		}
		n.sh(`mount --bind "$2" "$1"`, n.mountpoint, n.Disks["images"].Path())
		testnode.Must(t, n.attach())
		n.sh(`rm -rf "$1"/* || true`, root) // the container still runs
		if n.up(); n.sandboxes() != 0 || len(n.Images(bounded(t), t)) != 0 {
			t.Errorf("with an emptied root the node has %d pods, or images", n.sandboxes())
		}
		testnode.Pull(bounded(t), t, n.Client, appImage)
		n.run("second")
	})
}

func TestRootIsRestoredFromABackup(t *testing.T) {
	eachLayout(t, func(t *testing.T, split bool) {
		n := newMovingNode(t, disk.Ext4, split)
		n.moved()
		root, backup := n.layout.Root, t.TempDir()
		n.down()
		n.sh(`cp -a "$1"/. "$2"; rm -rf "$1"/* || true`, root, backup)
		n.up()
		n.down()
		n.sh(`rm -rf "$1"/* || true; cp -a "$2"/. "$1"`, root, backup)
		n.up()
		n.run("restored")
	})
}

// A root that containerd has left says nothing about its containers.
func TestFormerRootIsEmptied(t *testing.T) {
	t.Parallel()
	n := newMovingNode(t, disk.Ext4, true)
	n.moved()
	n.run("first")
	n.down()
	const layers = `find "$1" "$2" -name kept -o -name work | sort`
	before := n.sh(layers, n.layout.Images.Folder, n.layout.Containers.Folder)
	n.disks.OtherRoot = func(context.Context, string) string { return "/data/containerd" }
	n.sh(`rm -rf "$1"/* || true`, n.layout.Root)
	testnode.Must(t, n.attach())
	if after := n.sh(layers, n.layout.Images.Folder, n.layout.Containers.Folder); before == "" || after != before {
		t.Errorf("the layers were\n%s\nand are\n%s", before, after)
	}
}

// The node has pods of its own when it gets the disk.
func TestInheritedImageDisk(t *testing.T) {
	eachLayout(t, func(t *testing.T, split bool) {
		donor := newMovingNode(t, disk.Ext4, split)
		donor.prepare()
		donor.down()
		donor.up()
		donor.run("theirs")
		donor.down()

		n := newMovingNode(t, disk.Ext4, split)
		ctx := bounded(t)
		_, err := runtimeapi.NewImageServiceClient(n.Client.Conn()).RemoveImage(ctx, &runtimeapi.RemoveImageRequest{Image: &runtimeapi.ImageSpec{Image: appImage}})
		testnode.Must(t, err)
		testnode.Pull(ctx, t, n.Client, node.BusyboxImage)
		const ownImage = "images.test/own:1"
		n.pushApp(ownImage)
		own, id := n.StartPod(ctx, t, "own", "sleep 86400")
		n.sh(`find "$1"/*content*/blobs -type f -size +500k -delete`, n.layout.Root) // as with discard_unpacked_layers
		n.replace("copy", donor.layout.Images.Folder)
		move, err := n.disks.Examine(n.layout)
		if !split {
			if err == nil {
				t.Fatal("overlayfs would be replaced under a container")
			}
			testnode.Must(t, own.Remove(ctx))
			testnode.Await(t, "its snapshots are gone", patience, func() error { move, err = n.disks.Examine(n.layout); return err })
		}
		if err != nil || !move.Inherits {
			t.Fatalf("%+v, %v", move, err)
		}
		n.prepare()
		n.down()
		n.killAttaching()
		n.up()
		if split {
			n.in(id, "true")
			testnode.Must(t, own.Remove(ctx))
		}
		if n.sandboxes() != 0 {
			t.Error("the node has the other's pod")
		}
		n.run("inherited")
		n.StartPod(ctx, t, "again", "sleep 86400")
		n.runImage("own-image", ownImage)
	})
}

// moved completes the move, as an install does.
func (n *movingNode) moved() {
	n.t.Helper()
	n.prepare()
	n.down()
	n.up()
	testnode.Must(n.t, n.disks.Settle(n.t.Context()), n.disks.Free(n.t.Context()))
}

func TestReadOnlyDiskIsGivenUp(t *testing.T) {
	t.Parallel()
	n := newMovingNode(t, disk.Ext4, false)
	n.moved()
	n.run("first")
	outage := func() *disks.Outage {
		o, err := n.disks.Outage()
		testnode.Must(t, err)
		return o
	}
	readOnly := func(option string) { n.sh(`mount -o "remount,bind,$2" "$1"`, n.mountpoint, option) }
	if o := outage(); o != nil {
		t.Fatalf("a disk that works is lost: %v", o.Cause)
	}
	readOnly("ro")
	planned := outage().Layout
	if err := n.disks.Abandon(t.Context(), planned); err == nil || !strings.Contains(err.Error(), "systemctl reboot") {
		t.Fatalf("giving up a disk under a running container: %v", err)
	}

	n.boot()
	if err := n.attach(); err == nil || !strings.Contains(n.disks.Failure(), "the disk of "+n.layout.Images.Folder+" is read-only: see `dmesg`") {
		t.Errorf("on a read-only disk: %v", err)
	}
	readOnly("rw")
	if err := n.disks.Abandon(t.Context(), planned); err == nil {
		t.Fatal("a disk was given up that has come back since the plan")
	}
	readOnly("ro")
	if n.disks.HasLeft() {
		t.Fatal("there is no way back, although nothing was deleted")
	}
	layers := filepath.Join(n.layout.Root, "io.containerd.snapshotter.v1.overlayfs.cleave-old") // it is deleted late
	n.sh(`mkdir -p "$1"; chattr +i "$1"`, layers)
	err := n.disks.Abandon(t.Context(), planned)
	n.sh(`chattr -i "$1"`, layers)
	if err == nil || !n.disks.HasLeft() {
		t.Fatalf("after deleting has begun and ended with %v, there seems to be a way back", err)
	}
	readOnly("rw")
	if err := n.attach(); err == nil || !strings.Contains(err.Error(), "unfinished") {
		t.Fatalf("with the disk back, and half of the records: %v", err)
	}
	testnode.Must(t, n.disks.Abandon(t.Context(), planned), n.disks.Abandon(t.Context(), planned))
	if failure := n.disks.Failure(); failure != "" {
		t.Errorf("without the disk the node still says: %s", failure)
	}
	readOnly("rw")
	n.up()
	testnode.Pull(bounded(t), t, n.Client, appImage)
	n.run("second")
	if list, err := n.disks.Purge(t.Context(), false); err != nil || len(list) > 0 {
		t.Errorf("a purge deletes %v of the lost disk: %v", list, err)
	}
	n.sh(`test -s "$1"/containerd/*bolt/meta.db`, n.layout.Images.Folder)
}

func TestPurgeAfterALaterMove(t *testing.T) {
	t.Parallel()
	n := newMovingNode(t, disk.Ext4, false)
	back := func() {
		testnode.Must(t, n.disks.WantBack(bounded(t)))
		n.down()
		n.up()
	}
	refused := func(when string) {
		t.Helper()
		if _, err := n.disks.Purge(t.Context(), false); err == nil {
			t.Fatal("a purge is not refused", when)
		}
	}
	n.moved()
	old, id := n.run("old")
	back()
	refused("under a running container")

	n.layout.Images.Folder += "-later"
	n.moved()
	if list, err := n.disks.Purge(t.Context(), false); err != nil || len(list) > 0 {
		t.Errorf("a purge deletes %v while the node is on the disk: %v", list, err)
	}
	back()
	refused("under a container from the first move")
	n.intact("old", id)
	testnode.Must(t, old.Remove(bounded(t)))
	testnode.Await(t, "a purge", patience, func() error { _, err := n.disks.Purge(t.Context(), false); return err })
	if left := n.sh(`find "$1" -name containerd`, n.mountpoint); left != "" {
		t.Errorf("the purge has left:\n%s", left)
	}
}

// The install has copied the images, and was then rolled back.
func TestPurgeOfASplitThatNeverMoved(t *testing.T) {
	t.Parallel()
	n := newMovingNode(t, disk.Ext4, true)
	testnode.Must(t, n.disks.Copy(bounded(t), n.layout))
	folder := n.layout.Images.Folder
	n.sh(`mkdir -p "$1/snapshots/1" "$1/theirs"`, folder)
	if list, err := n.disks.Purge(t.Context(), false); err == nil || len(list) > 0 {
		t.Fatalf("a purge deletes %v beside layers that it does not know: %v", list, err)
	}
	n.sh(`rmdir "$1/snapshots/1"`, folder)
	for _, dry := range []bool{true, false} {
		_, err := n.disks.Purge(t.Context(), dry)
		if left := n.sh(`ls "$1"`, folder); err != nil || (left == "theirs") == dry {
			t.Errorf("a purge with dry %v leaves %q: %v", dry, left, err)
		}
	}
}

func TestPurgeSkipsADetachedDisk(t *testing.T) {
	t.Parallel()
	n := newMovingNode(t, disk.Ext4, false)
	var said strings.Builder
	n.disks.Out = &said
	older := n.layout
	older.Images.Folder = filepath.Join(n.Disks["containers"].Path(), "older")
	testnode.Must(t, n.disks.Copy(bounded(t), older), n.disks.Copy(bounded(t), n.layout))
	purge := func(want string) {
		t.Helper()
		said.Reset()
		if list, err := n.disks.Purge(t.Context(), false); err != nil || len(list) != 1 || filepath.Dir(list[0]) != want {
			t.Fatalf("a purge deletes %v, want only the files in %s: %v", list, want, err)
		}
	}

	n.sh(`umount "$1"`, n.mountpoint)
	if purge(older.Images.Folder); !strings.Contains(said.String(), "skipped: "+n.layout.Images.Folder) {
		t.Errorf("the purge says %q", said.String())
	}
	n.sh(`mount --bind "$2" "$1"; test -d "$3/containerd"`, n.mountpoint, n.Disks["images"].Path(), n.layout.Images.Folder)
	if purge(n.layout.Images.Folder); len(n.disks.Left()) > 0 {
		t.Errorf("the node still remembers %v", n.disks.Left())
	}
}
