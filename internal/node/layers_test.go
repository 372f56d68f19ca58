package node

import (
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/snapshot"
)

func TestContainersAreWhereMostLayersAre(t *testing.T) {
	t.Parallel()
	fs := func(d fsstats.Device, mountpoint string) *fsstats.Filesystem {
		return &fsstats.Filesystem{Device: d, Mountpoint: mountpoint}
	}
	cases := []struct {
		name  string
		where []*fsstats.Filesystem
		want  string
	}{
		{"no containers", nil, ""},
		{"with the images: named as the images are", []*fsstats.Filesystem{fs(imagesDevice, "/images")}, "/images"},
		{"all elsewhere", []*fsstats.Filesystem{fs(containersDevice, "/layers"), fs(containersDevice, "/layers")}, "/layers"},
		{"most elsewhere", []*fsstats.Filesystem{fs(imagesDevice, "/images"), fs(containersDevice, "/layers"), fs(containersDevice, "/layers")}, "/layers"},
		{"as many here as there: the same each time", []*fsstats.Filesystem{fs(imagesDevice, "/images"), fs(containersDevice, "/layers")}, "/images"},
		{"not looked at yet", []*fsstats.Filesystem{nil}, ""},
	}
	for _, tc := range cases {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			o := observerOf(t, &fakeNode{})
			for i, f := range tc.where {
				l := container(fmt.Sprint(i))
				o.surveyor.layers.layers[layerID{key: l.Key}] = &layerState{layer: l, filesystem: f}
			}
			if got := o.surveyor.layers.containerPath("/images", "/images"); got != tc.want {
				t.Errorf("containers are at %q, want %q", got, tc.want)
			}
		})
	}
}

// on returns a function that places a path on a filesystem.
func on(device fsstats.Device, mountpoint string) func() (fsstats.Filesystem, error) {
	return func() (fsstats.Filesystem, error) {
		return fsstats.Filesystem{Device: device, Mountpoint: mountpoint, CapacityBytes: 1 << 30, UsedBytes: 1 << 20, MeasuredAt: time.Now()}, nil
	}
}

// says returns a function that fails with an error.
func says(err error) func() (fsstats.Filesystem, error) {
	return func() (fsstats.Filesystem, error) { return fsstats.Filesystem{}, err }
}

var thirdDevice = fsstats.Device{Major: 8, Minor: 33}

// TestImagesAreWhereLayersAre: the runtime names the snapshotter's root, but the layers
// below it are on a separate disk, or the root does not exist (CTD-4).
func TestImagesAreWhereLayersAre(t *testing.T) {
	t.Parallel()
	type places = map[string]func() (fsstats.Filesystem, error)
	cases := []struct {
		name   string
		places places
		lower  string
		want   string
		device fsstats.Device
	}{
		{"below the root", nil, "", "/images", imagesDevice},
		{"snapshots is another disk, nothing runs", places{"/images/snapshots": on(thirdDevice, "/images/snapshots")}, "", "/images/snapshots", thirdDevice},
		{"snapshots is another disk, a container runs",
			places{"/images/snapshots": on(thirdDevice, "/images/snapshots"), "/images/snapshots/7/fs": on(thirdDevice, "/images/snapshots")},
			"/images/snapshots/7/fs", "/images/snapshots", thirdDevice},
		{"a container's lower layer is elsewhere", places{"/elsewhere": on(thirdDevice, "/elsewhere"), "/elsewhere/7/fs": on(thirdDevice, "/elsewhere")}, "/elsewhere/7/fs", "/elsewhere", thirdDevice},
		{"the root does not exist", places{"/images": says(fs.ErrNotExist), "/images/snapshots": says(fs.ErrNotExist), "/elsewhere": on(thirdDevice, "/elsewhere"), "/elsewhere/7/fs": on(thirdDevice, "/elsewhere")},
			"/elsewhere/7/fs", "/elsewhere", thirdDevice},
		{"the lower layer does not answer", places{"/elsewhere/7/fs": says(fsstats.ErrNoAnswer)}, "/elsewhere/7/fs", "/images", imagesDevice},
		{"the lower layer is fetched when it is read", places{"/lazy/7/fs": func() (fsstats.Filesystem, error) {
			f, err := on(thirdDevice, "/lazy/7/fs")()
			f.Type = "fuse.rawBridge"
			return f, err
		}}, "/lazy/7/fs", "/images", imagesDevice},
	}
	for _, tc := range cases {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				n := &fakeNode{
					layers: []snapshot.Layer{container("a"), imageLayer},
					places: tc.places, lower: tc.lower,
				}
				o := observerOf(t, n)
				n.set("/layers/a", 5000)
				start(t, o)
				images := o.Facts().Images
				if images.Mountpoint != tc.want || images.Device != tc.device.String() {
					t.Errorf("images are at %s on %s, want %s on %s", images.Mountpoint, images.Device, tc.want, tc.device)
				}
				if images.Used == nil || images.Used.Bytes != 1000 {
					t.Errorf("images use %+v, want the committed layer's 1000", images.Used)
				}
			})
		})
	}
}

// TestCTD14_LayersOfASecondSnapshotterAreWhereThatIs: they don't count as images on the
// first one's disk.
func TestCTD14_LayersOfASecondSnapshotterAreWhereThatIs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := &fakeNode{
			layers: []snapshot.Layer{imageLayer, {Snapshotter: "second", Key: "image", Class: snapshot.Image}},
			roots:  map[string]string{"second": "/second"},
			places: map[string]func() (fsstats.Filesystem, error){
				"/second/snapshots": on(containersDevice, "/second"), "/second": on(containersDevice, "/second"),
			},
		}
		o := observerOf(t, n)
		start(t, o)
		if got := o.Facts().Images.Used; got == nil || got.Bytes != 1000 {
			t.Errorf("images use %+v, want 1000: one layer is on another disk", got)
		}
	})
}

// TestCTD146_FuseOverlayfsIsNotAskedForFoldersWhileItUnpacks: whatever it is called. The layer
// counts all the same, by its snapshotter's figure.
func TestCTD146_FuseOverlayfsIsNotAskedForFoldersWhileItUnpacks(t *testing.T) {
	t.Parallel()
	for snapshotter, want := range map[string]uint64{"fuse-overlayfs": 2000, "rootless": 2000, "native": 6000, snapshot.Split: 6000} {
		synctest.Test(t, func(t *testing.T) {
			n := &fakeNode{
				layers: []snapshot.Layer{imageLayer, {Snapshotter: snapshotter, Key: "extract", Class: snapshot.Extraction}},
				roots:  map[string]string{snapshotter: "/images"},
				places: map[string]func() (fsstats.Filesystem, error){
					"/images/stargz": says(fs.ErrNotExist), "/images/soci": says(fs.ErrNotExist), "/layers/extract": on(imagesDevice, "/images"),
				},
			}
			o := observerOf(t, n)
			n.set("/layers/extract", 5000)
			start(t, o)
			if got := o.Facts().Images.Used; got == nil || got.Bytes != want {
				t.Errorf("%s: images use %+v, want %d: the snapshotter reports 1000 for the layer, and its folder has 5000", snapshotter, got, want)
			}
		})
	}
}

// TestThinPoolIsNoPartOfTheDisk: below its root devmapper has only its database, so its
// layers take nothing of that disk.
func TestThinPoolIsNoPartOfTheDisk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := &fakeNode{
			layers: []snapshot.Layer{imageLayer, {Snapshotter: "devmapper", Key: "image", Class: snapshot.Image}},
			roots:  map[string]string{"devmapper": "/images"},
		}
		o := observerOf(t, n)
		start(t, o)
		if got := o.Facts().Images.Used; got == nil || got.Bytes != 1000 {
			t.Errorf("images use %+v, want 1000: one layer is in the thin pool", got)
		}
	})
}

// TestLazyLayers: their snapshotter fetches files when they are read. What it keeps counts as
// images, and the usage of layers is asked for again.
func TestLazyLayers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		missing := says(fs.ErrNotExist)
		n := &fakeNode{
			layers: []snapshot.Layer{imageLayer, {Snapshotter: "lazy", Key: "image", Class: snapshot.Image}},
			roots:  map[string]string{"lazy": "/images/lazy"},
			places: map[string]func() (fsstats.Filesystem, error){"/images/stargz": missing, "/images/soci": missing, "/images/lazy/soci": missing},
		}
		o := observerOf(t, n)
		n.set("/images/lazy/stargz", 5000)
		start(t, o)
		if got := o.Facts().Images.Used; got == nil || got.Bytes != 7000 {
			t.Errorf("images use %+v, want 7000: two layers and the cache", got)
		}
		n.mu.Lock()
		asked := n.asked
		n.mu.Unlock()
		sleep(2 * reportedMaxAge)
		n.mu.Lock()
		defer n.mu.Unlock()
		if again := n.asked - asked; again < 1 || again > 3 {
			t.Errorf("the usage of layers was asked for %d times in %s, want 1 to 3 times for the lazy one", again, 2*reportedMaxAge)
		}
	})
}

// TestThinPoolOfAllPods: where pods use devmapper, the figures for the kubelet are the pool's.
func TestThinPoolOfAllPods(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		pods := container("a")
		pods.Snapshotter = snapshot.ThinPool
		n := &fakeNode{
			layers: []snapshot.Layer{{Snapshotter: snapshot.ThinPool, Key: "image", Class: snapshot.Image}, pods},
			roots:  map[string]string{snapshot.ThinPool: "/images/pool"},
			inPool: true,
		}
		o := observerOf(t, n)
		o.surveyor.mountpoints = names([]string{"/images/pool"}, nil)
		start(t, o)
		f := o.Facts()
		if f.Images.Used == nil || f.Images.Used.Bytes != 1000 || f.Containers.Used == nil || f.Containers.Used.Bytes != 1000 {
			t.Errorf("images use %+v and containers %+v, want 1000 each", f.Images.Used, f.Containers.Used)
		}
		if l := f.Layers["a"]; l.Used == nil || l.Used.Bytes != 1000 || l.Mountpoint != f.Containers.Mountpoint {
			t.Errorf("the container's layer is %+v, want 1000 bytes on %s", l, f.Containers.Mountpoint)
		}
	})
}

// TestOtherNamespacesHaveAClassOfTheirOwn: Docker's layers on the disk are accounted for, and
// not reported to the kubelet as images.
func TestOtherNamespacesHaveAClassOfTheirOwn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		image := snapshot.Layer{Snapshotter: "overlayfs", Key: "image", Class: snapshot.Image, CreatedAt: time.Unix(1, 0)}
		theirs := image
		theirs.Namespace, theirs.CreatedAt = "moby", time.Unix(2, 0)
		o := observerOf(t, &fakeNode{layers: []snapshot.Layer{image, theirs}})
		start(t, o)
		if got := o.Facts().Images.Used; got == nil || got.Bytes != 1000 {
			t.Errorf("images use %+v, want 1000", got)
		}
		account := o.newest.Load().Accounts[imagesDevice]
		if i := slices.IndexFunc(account.Classes, func(c ClassUsage) bool { return c.Class == ClassForeign }); i < 0 || account.Classes[i].Bytes != 1000 {
			t.Errorf("classes %+v, want 1000 bytes of %s", account.Classes, ClassForeign)
		}
	})
}

// A builder commits what was a writable snapshot. The split snapshotter leaves that where it is.
func TestACommittedSnapshotStaysOnTheContainerRoot(t *testing.T) {
	t.Parallel()
	on := func(minor uint32) func() (fsstats.Filesystem, error) {
		return func() (fsstats.Filesystem, error) {
			return fsstats.Filesystem{Device: fsstats.Device{Minor: minor}}, nil
		}
	}
	want := map[string]uint32{"sha256:" + strings.Repeat("a", 64): 1, "built": 2, "sha256:" + strings.Repeat("a", 64) + "-1000-1000": 2}
	n := &fakeNode{roots: map[string]string{"cleave": "/i"}, places: map[string]func() (fsstats.Filesystem, error){"/i/snapshots": on(1), "/i": on(1), "/c": on(2)}}
	for key := range want {
		n.layers = append(n.layers, snapshot.Layer{Snapshotter: "cleave", Key: key, Class: snapshot.Image})
	}
	b := observerOf(t, n).surveyor.layers
	b.splitRoots = []string{"/i", "/c"}
	if problems := b.refresh(t.Context(), time.Now()); len(problems) > 0 || len(b.layers) != len(want) {
		t.Fatal(problems, b.layers)
	}
	for id, state := range b.layers {
		if state.filesystem == nil || state.filesystem.Device.Minor != want[id.key] {
			t.Errorf("%s is on %+v, want disk %d", id.key, state.filesystem, want[id.key])
		}
	}
}

// TestLayersOfASnapshotterThatCantBeReadAreKept: its process is down; its layers are
// still there, and the other snapshotters' figures are updated.
func TestLayersOfASnapshotterThatCantBeReadAreKept(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		other := container("b")
		other.Snapshotter = "second"
		n := &fakeNode{layers: []snapshot.Layer{container("a"), other}, roots: map[string]string{"second": "/second"}}
		o := observerOf(t, n)
		n.set("/layers/a", 5000)
		n.set("/layers/b", 7000)
		start(t, o)
		n.mu.Lock()
		n.unread = []string{"second"}
		n.layers = []snapshot.Layer{other}
		n.mu.Unlock()
		sleep(30 * time.Second)
		layers := o.Facts().Layers
		if got := layers["b"].Used; got == nil || got.Bytes != 7000 {
			t.Errorf("the layer of the snapshotter that can't be read: %+v, want 7000 bytes", got)
		}
		if _, ok := layers["a"]; ok {
			t.Error("a layer that is gone from a snapshotter that was read is still told of")
		}
		if problem := o.newest.Load().Problem; !strings.Contains(problem, "second") {
			t.Errorf("problem %q, want one that names the snapshotter", problem)
		}
	})
}

// TestADiskThatHangsIsAskedOnceForAllItsLayers: each question takes seconds and blocks a
// thread.
func TestADiskThatHangsIsAskedOnceForAllItsLayers(t *testing.T) {
	t.Parallel()
	asked, hanging := map[string]int{}, false
	n := &fakeNode{lower: "/lower", places: map[string]func() (fsstats.Filesystem, error){}}
	on := func(path string, d fsstats.Device, mayHang bool) {
		n.places[path] = func() (fsstats.Filesystem, error) {
			asked[path]++
			if mayHang && hanging {
				return fsstats.Filesystem{}, fmt.Errorf("%s: %w", path, fsstats.ErrNoAnswer)
			}
			return fsstats.Filesystem{Device: d, Mountpoint: "/", MeasuredAt: time.Unix(int64(asked[path]), 0)}, nil
		}
	}
	on("/lower", imagesDevice, true)
	for i := range 20 {
		id := fmt.Sprintf("c%02d", i)
		n.layers = append(n.layers, container(id))
		d, mayHang := containersDevice, true
		if i >= 10 {
			d, mayHang = imagesDevice, false // another disk
		}
		on("/layers/"+id, d, mayHang)
	}
	b := &layerCache{store: n, filesystems: n, log: zap.NewNop(), at: func(string) {}, layers: map[layerID]*layerState{}}
	for _, round := range []struct {
		name           string
		hanging        bool
		lower, its, of int // how often the lower layer, and the layers of each disk, are asked for in total
	}{
		{"all is well", false, 1, 10, 10},
		{"the disk hangs", true, 1, 1, 1},
		{"it answers again", false, 1, 1, 1},
	} {
		clear(asked)
		hanging = round.hanging
		if problems := b.refresh(t.Context(), time.Unix(1, 0)); len(problems) > 0 {
			t.Fatal(problems)
		}
		its, of := 0, 0
		for i, l := range n.layers {
			if i < 10 {
				its += asked["/layers/"+l.Key]
			} else {
				of += asked["/layers/"+l.Key]
			}
		}
		if asked["/lower"] != round.lower || its != round.its || of != round.of {
			t.Errorf("%s: asked %d times for the lower layer, %d and %d for the others, want %d, %d, %d",
				round.name, asked["/lower"], its, of, round.lower, round.its, round.of)
		}
		for _, l := range b.sorted() {
			if l.filesystem == nil {
				t.Errorf("%s: it is not known any more where %s is", round.name, l.layer.Key)
			}
		}
	}
	// At the start no place is known.
	clear(asked)
	hanging, b.layers, n.layers = true, map[layerID]*layerState{}, n.layers[:10]
	b.refresh(t.Context(), time.Unix(2, 0))
	if its := asked["/layers/c00"]; its != 1 || len(asked) != 2 {
		t.Errorf("asked %v at a start, want one upper and one lower layer", asked)
	}
}
