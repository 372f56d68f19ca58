// Package reclaim tests deletions on a real containerd with runc: everything that may be deleted
// is, frees the predicted space, and nothing else is deleted. It needs root; its peers are pinned
// in integration/toolchain.
package reclaim

import (
	"context"
	"fmt"
	"hash/fnv"
	"os"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/integration/program"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/internal/node/store"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/pod"
	labruntime "github.com/cleave-cri/cleave/lab/runtime"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/reclaim/reclaimtest"
	"github.com/cleave-cri/cleave/snapshot"
)

// See package integration.
func init() { runtime.LockOSThread() }

func TestMain(m *testing.M) {
	cleanup.Main()
	if dir := os.Getenv(childEnv); dir != "" {
		if err := child(context.Background(), dir); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Exit(program.Run(m, cleave))
}

var cleave = program.Cleave(false)

// patience limits how long a test waits.
const patience = 5 * time.Minute

func bounded(t testing.TB) context.Context { return testnode.Context(t, patience) }

const (
	namespace = "k8s.io"
	layersOn  = "images" // the disk of layers and blobs
)

// realNode is a containerd whose layers and blobs are on a disk of their own, with the executors
// for it.
type realNode struct {
	*testnode.Node
	store reclaim.ImageStore
	stock *snapshot.Cache
	space space
	// logs is the pods' log directory.
	logs  string
	fates *reclaimtest.Fates
	// pods are the running pods, by container.
	mu   sync.Mutex
	pods map[string]*pod.Pod // guarded by mu
}

// space is the available space of a disk by statfs.
type space struct {
	prober *fsstats.Prober
	path   string
}

func start(t *testing.T, kind disk.FS, snapshotter string, diskBytes int64) *realNode {
	t.Helper()
	o := node.Options{
		Disks: []disk.Spec{{Name: layersOn, SizeBytes: diskBytes, FS: kind}, {Name: "containers", SizeBytes: 400 << 20, FS: kind}},
		Runtime: func(r *labruntime.Options, disks map[string]*disk.Disk) {
			r.Root = disks[layersOn].Path() + "/containerd"
		},
	}
	if snapshotter != "overlayfs" {
		need.Root(t)
		o.Cleave = cleave.Path(t)
		o.Split = &node.SplitOptions{Images: layersOn, Containers: "containers"}
	}
	n := &realNode{Node: testnode.Start(t, o), pods: map[string]*pod.Pod{}}
	n.stock = store.NewCache(snapshot.NewReader(n.Client.Conn()))
	n.store = reclaim.NewImageStore(n.Client.Conn(), namespace, snapshotter)
	n.space = space{fsstats.NewProber(), n.Disks[layersOn].Path()}
	n.logs = n.Run.Dir() + "/pods"
	return n
}

func (n *realNode) images(lock reclaim.ImageLock, memory reclaim.Memory) *reclaim.Images {
	return &reclaim.Images{CRI: n.Client.Images, Runtime: n.Client.Runtime, Store: n.store, Lock: lock, Memory: memory}
}

// world is an empty world for the suite.
func (n *realNode) world(t *testing.T) *reclaimtest.World {
	t.Helper()
	n.empty(t)
	n.fates = &reclaimtest.Fates{}
	return &reclaimtest.World{
		Site:       reclaim.Site{Space: n.space},
		Images:     n.images(reclaimtest.Unlocked{}, &reclaimtest.Memory{}),
		Containers: &reclaim.Containers{Runtime: n.Client.Runtime, Pods: n.fates, LogDir: func() string { return n.logs }},
		Fates:      n.fates,
		Pull:       n.pull,
		Pin:        n.pin,
		Remove: func(t testing.TB, id string) {
			if _, err := n.Client.Images.RemoveImage(bounded(t), &runtimeapi.RemoveImageRequest{Image: &runtimeapi.ImageSpec{Image: id}}); err != nil {
				t.Error(err)
			}
		},
		Run:       n.start,
		End:       n.end,
		Inventory: n.inventory,
	}
}

// empty removes all pods and all images except the sandboxes'.
func (n *realNode) empty(t testing.TB) {
	t.Helper()
	ctx := bounded(t)
	boxes, err := n.Client.Runtime.ListPodSandbox(ctx, &runtimeapi.ListPodSandboxRequest{})
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range boxes.GetItems() {
		if _, err := n.Client.Runtime.StopPodSandbox(ctx, &runtimeapi.StopPodSandboxRequest{PodSandboxId: b.GetId()}); err != nil {
			t.Fatal(err)
		}
		if _, err := n.Client.Runtime.RemovePodSandbox(ctx, &runtimeapi.RemovePodSandboxRequest{PodSandboxId: b.GetId()}); err != nil {
			t.Fatal(err)
		}
	}
	for _, i := range n.Images(bounded(t), t) {
		if strings.Contains(fmt.Sprint(i.GetRepoTags()), node.PauseImage) {
			continue
		}
		if _, err := n.Client.Images.RemoveImage(ctx, &runtimeapi.RemoveImageRequest{Image: &runtimeapi.ImageSpec{Image: i.GetId()}}); err != nil {
			t.Fatal(err)
		}
	}
}

func (n *realNode) inventory(t testing.TB) reclaim.ImageInventory {
	t.Helper()
	p, err := n.stock.Picture(bounded(t), 0, nil)
	if err != nil {
		t.Fatal(err)
	}
	f, err := n.space.prober.FilesystemOf(n.space.path)
	if err != nil {
		t.Fatal(err)
	}
	return reclaim.InventoryOf(p, namespace, f.Device.String())
}

// pull makes an image of random layers and pulls it.
func (n *realNode) pull(t testing.TB, name string, layers ...garbage.Layer) string {
	t.Helper()
	built := empty.Image
	for _, l := range layers {
		layer, err := layerOf(t, l)
		if err != nil {
			t.Fatal(err)
		}
		if built, err = mutate.AppendLayers(built, layer); err != nil {
			t.Fatal(err)
		}
	}
	file, err := built.ConfigFile()
	if err != nil {
		t.Fatal(err)
	}
	file = file.DeepCopy()
	file.Architecture, file.OS = runtime.GOARCH, "linux"
	file.Config.Cmd = []string{"/bin/sleep", "86400"}
	file.Config.Labels = map[string]string{"name": name} // two images are never the same
	if built, err = mutate.ConfigFile(built, file); err != nil {
		t.Fatal(err)
	}
	n.Push(bounded(t), t, name, built)
	return testnode.Pull(bounded(t), t, n.Client, name)
}

func layerOf(t testing.TB, l garbage.Layer) (v1.Layer, error) {
	var built v1.Image
	var err error
	if l.ID == reclaimtest.Runs.ID {
		built, err = image.Busybox(bounded(t), image.Config{})
	} else {
		seed := fnv.New64()
		fmt.Fprint(seed, l.ID)
		built, err = image.Random(int64(seed.Sum64()), 1, l.Bytes)
	}
	if err != nil {
		return nil, err
	}
	layers, err := built.Layers()
	if err != nil {
		return nil, err
	}
	return layers[0], nil
}

func (n *realNode) pin(t testing.TB, id string) {
	t.Helper()
	if err := n.Client.Pin(bounded(t), id); err != nil {
		t.Fatal(err)
	}
}

// start runs a container in a pod of its own.
func (n *realNode) start(t testing.TB, uid, name, imageID string) string {
	t.Helper()
	labels := map[string]string{"io.kubernetes.pod.uid": uid, "io.kubernetes.container.name": name}
	spec := n.PodSpec("pod-" + uid)
	spec.UID, spec.Labels = uid, labels
	spec.LogDir = n.logs + "/default_" + spec.Name + "_" + uid
	p, err := n.Client.Run(bounded(t), spec)
	if err != nil {
		t.Fatal(err)
	}
	id, err := p.Start(bounded(t), pod.ContainerSpec{Name: name, Image: imageID, Labels: labels, Edit: func(c *runtimeapi.ContainerConfig) { c.LogPath = name + "/0.log" }})
	if err != nil {
		t.Fatal(err)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.pods[id] = p
	return id
}

func (n *realNode) end(t testing.TB, id string) {
	t.Helper()
	if _, err := n.Client.Runtime.StopContainer(bounded(t), &runtimeapi.StopContainerRequest{ContainerId: id}); err != nil {
		t.Fatal(err)
	}
	if _, err := n.Client.Wait(bounded(t), id); err != nil {
		t.Fatal(err)
	}
}

// AvailableBytes implements [reclaim.Space].
func (s space) AvailableBytes(context.Context) (int64, error) {
	f, err := s.prober.FilesystemOf(s.path)
	return int64(f.AvailableBytes), err
}
