package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// fakeNode is everything that an observer looks at, controlled by the test.
type fakeNode struct {
	mu     sync.Mutex
	layers []snapshot.Layer // guarded by mu
	bytes  map[string]int64 // by folder; guarded by mu
	fail   error            // of the store; guarded by mu
	walks  map[string]int   // guarded by mu
	read   int              // how often the store was read; guarded by mu
	asked  int              // how often usage was requested; guarded by mu
	moved  uint64           // bytes used on each filesystem besides; guarded by mu
	broken bool             // a measurement panics; guarded by mu
	stuck  string           // a path that does not answer; guarded by mu
	hold   chan struct{}    // if not nil, a walk waits for it; guarded by mu
	took   time.Duration    // reading the store takes that long; guarded by mu
	lower  string           // a container's lower layer; constant
	// walkFails are errors of walks by folder; guarded by mu
	walkFails map[string]error
	unread    []string          // snapshotters that can't be read; guarded by mu
	roots     map[string]string // of snapshotters, by name; constant
	// inPool says that layers are devices without folders; constant
	inPool bool
	// places answers for single paths; constant
	places map[string]func() (fsstats.Filesystem, error)
}

func (n *fakeNode) Inventory(context.Context) (snapshot.Inventory, error) {
	n.mu.Lock()
	n.read++
	took := n.took
	n.mu.Unlock()
	if took > 0 {
		time.Sleep(took) //nolint:forbidigo // time is the bubble's
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	inv := snapshot.Inventory{
		Snapshotters: []snapshot.Snapshotter{{Name: "overlayfs", Root: "/images"}},
		ContentRoot:  "/images/content",
		Unread:       n.unread,
	}
	for name, root := range n.roots {
		inv.Snapshotters = append(inv.Snapshotters, snapshot.Snapshotter{Name: name, Root: root})
	}
	for _, l := range n.layers {
		if !slices.Contains(n.unread, l.Snapshotter) {
			inv.Layers = append(inv.Layers, l)
		}
	}
	if n.fail == nil && len(n.unread) > 0 {
		return inv, fmt.Errorf("%w: %s", snapshot.ErrUnread, n.unread)
	}
	return inv, n.fail
}

func (n *fakeNode) Folders(_ context.Context, l snapshot.Layer) (snapshot.Folders, error) {
	if n.inPool {
		return snapshot.Folders{}, nil
	}
	return snapshot.Folders{Upper: "/layers/" + l.Key, Lower: n.lower}, nil
}

func (n *fakeNode) Usage(context.Context, snapshot.Layer) (inventory.Figure, error) {
	n.change(func() { n.asked++ })
	return inventory.Figure{Bytes: 1000, Inodes: 10}, nil
}

// walked returns how often a folder was walked.
func (n *fakeNode) walked(folder string) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.walks[folder]
}

// change changes the node while it is observed.
func (n *fakeNode) change(do func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	do()
}

// set sets the result of a folder's walk.
func (n *fakeNode) set(folder string, bytes int64) { n.change(func() { n.bytes[folder] = bytes }) }

// write changes the usage of all filesystems.
func (n *fakeNode) write() { n.change(func() { n.moved += 4096 }) }

func (n *fakeNode) FilesystemOf(path string) (fsstats.Filesystem, error) {
	if f, ok := n.places[path]; ok {
		return f()
	}
	n.mu.Lock()
	moved, stuck := n.moved, n.stuck
	n.mu.Unlock()
	if path == stuck {
		return fsstats.Filesystem{}, fsstats.ErrNoAnswer
	}
	fs := fsstats.Filesystem{Device: imagesDevice, Mountpoint: "/images", CapacityBytes: 1 << 30, UsedBytes: 1<<20 + moved, MeasuredAt: time.Now()}
	fs.AvailableBytes = fs.CapacityBytes - min(fs.UsedBytes, fs.CapacityBytes)
	if len(path) > 8 && path[:8] == "/layers/" || path == "/layers" {
		fs.Device, fs.Mountpoint = containersDevice, "/layers"
	}
	return fs, nil
}

func (n *fakeNode) Resolve(paths map[fsstats.Role]string) (fsstats.Layout, error) {
	var l fsstats.Layout
	var errs []error
	for _, role := range fsstats.Roles() {
		if paths[role] == "" {
			continue
		}
		fs, err := n.FilesystemOf(paths[role])
		if err != nil {
			errs = append(errs, err)
			continue
		}
		l.Places = append(l.Places, fsstats.Place{Role: role, Configured: paths[role], Path: paths[role], Reported: paths[role], Filesystem: fs})
	}
	return l, errors.Join(errs...)
}

func (n *fakeNode) Locate(path string) (fsstats.Place, error) {
	fs, err := n.FilesystemOf(path)
	return fsstats.Place{Configured: path, Path: path, Reported: path, Filesystem: fs}, err
}

func (n *fakeNode) Mounts(int, func(fsstats.Mount)) error { return nil }

func (n *fakeNode) measure(ctx context.Context, what index.Subject) (index.Figure, error) {
	root, began := what.Path, time.Now()
	n.mu.Lock()
	n.walks[root]++
	hold, bytes, fail, broken := n.hold, n.bytes[root], n.walkFails[root], n.broken
	n.mu.Unlock()
	if broken {
		panic("bug")
	}
	if fail != nil {
		return index.Figure{}, fail
	}
	if hold != nil {
		select {
		case <-hold:
		case <-ctx.Done():
			return index.Figure{}, ctx.Err()
		}
	}
	return index.Figure{Bytes: bytes, Inodes: 3, Started: began, Finished: time.Now(), How: index.Walked}, nil
}

// names returns a runtime's answer to the question where images are.
func names(images []string, err error) mountpointsFunc {
	return func(context.Context) ([]string, []string, error) { return images, nil, err }
}

func observerOf(t *testing.T, n *fakeNode) *Observer {
	t.Helper()
	cfg := config.Default()
	cfg.Measure = config.Measure{Period: 10 * time.Second, MaxCorePercent: 50}
	return made(t, cfg, n)
}

// splitObserverOf observes a node with the split snapshotter.
func splitObserverOf(t *testing.T, n *fakeNode) *Observer {
	t.Helper()
	cfg := config.Default()
	cfg.Snapshotter.ImageRoot, cfg.Snapshotter.ContainerRoot = "/images", "/layers"
	return made(t, cfg, n)
}

func made(t *testing.T, cfg config.Config, n *fakeNode) *Observer {
	t.Helper()
	n.walks, n.bytes = map[string]int{}, map[string]int64{}
	o, err := newObserver(cfg, sources{store: n, filesystems: n, mountpoints: names([]string{"/images"}, nil), measure: n.measure}, zap.NewNop())
	if err != nil {
		t.Fatal(err)
	}
	return o
}

var imageLayer = snapshot.Layer{Snapshotter: "overlayfs", Key: "image", Class: snapshot.Image}

func container(id string) snapshot.Layer {
	return snapshot.Layer{Snapshotter: "overlayfs", Key: id, Class: snapshot.Container, ContainerID: id, CreatedAt: time.Unix(1, 0)}
}

// start primes and runs an observer in a bubble of fake time.
func start(t *testing.T, o *Observer) {
	t.Helper()
	o.prime()
	ctx, cancel := context.WithCancel(t.Context())
	var done sync.WaitGroup
	done.Go(func() { o.Run(ctx) })
	t.Cleanup(func() { cancel(); done.Wait() })
	sleep(settled)
}

// startWithA starts an observer of a node with the container "a", whose layer takes 5000 bytes.
func startWithA(t *testing.T, others ...snapshot.Layer) (*fakeNode, *Observer) {
	t.Helper()
	n := &fakeNode{layers: append([]snapshot.Layer{container("a")}, others...)}
	o := observerOf(t, n)
	n.set("/layers/a", 5000)
	start(t, o)
	return n, o
}

// sleep lets time pass in a bubble, and waits for what is due by then.
func sleep(d time.Duration) {
	time.Sleep(d) //nolint:forbidigo // time is the bubble's
	synctest.Wait()
}
