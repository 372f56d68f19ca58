package split

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/containerd/containerd/api/types"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/errdefs"
	bolt "go.etcd.io/bbolt"

	"github.com/cleave-cri/cleave/snapshot/split/fault"
	"github.com/cleave-cri/cleave/snapshot/split/fence"
	"github.com/cleave-cri/cleave/snapshot/split/rootdir"
)

// machine is a machine whose power can be cut: its boot ID, and whether a sync of its
// disk succeeds.
type machine struct {
	t *testing.T
	o Options

	mu    sync.Mutex
	fails error
	syncs int
}

// newMachine returns one whose disk can't be synced yet.
func newMachine(t *testing.T) *machine {
	t.Helper()
	m := &machine{t: t, o: folders(t), fails: errors.New("input/output error")}
	m.o.sources = bootOf(m.o.Database)
	if err := os.MkdirAll(filepath.Dir(m.o.Database), 0o700); err != nil {
		t.Fatal(err)
	}
	m.boot("first")
	m.o.syncfs = func(*rootdir.Root) error {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.syncs++
		return m.fails
	}
	return m
}

// bootOf are the kernel's files, with the boot ID from a file beside the database.
func bootOf(database string) fence.Sources {
	sources := fence.Kernel()
	sources.BootID = filepath.Join(filepath.Dir(database), "boot_id")
	return sources
}

func (m *machine) boot(id string) {
	m.t.Helper()
	if err := os.WriteFile(m.o.sources.BootID, []byte(id+"\n"), 0o600); err != nil {
		m.t.Fatal(err)
	}
}

func (m *machine) syncWorks() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fails = nil
}

// cut closes a snapshotter, empties the files in the given folders, and starts the next
// boot.
func (m *machine) cut(s *Snapshotter, uppers ...string) *Snapshotter {
	m.t.Helper()
	if err := s.Close(); err != nil {
		m.t.Fatal(err)
	}
	for _, upper := range uppers {
		entries, err := os.ReadDir(upper)
		if err != nil {
			m.t.Fatal(err)
		}
		for _, e := range entries {
			if err := os.Truncate(filepath.Join(upper, e.Name()), 0); err != nil {
				m.t.Fatal(err)
			}
		}
	}
	m.boot("next")
	return opened(m.t, m.o)
}

// unpacker unpacks what addLayer wrote, and records the chain IDs.
type unpacker struct {
	asked []string
	fails error
}

func (u *unpacker) unpack(_ context.Context, namespace, chainID string, mounts []*types.Mount) error {
	u.asked = append(u.asked, chainID)
	if u.fails != nil {
		return u.fails
	}
	if namespace != "k8s.io" {
		return fmt.Errorf("namespace %q", namespace)
	}
	for n := range 100 {
		if layerDigest(n) == chainID {
			upper := option(mount.FromProto(mounts), "upperdir")
			if upper == "" {
				upper = mounts[0].GetSource()
			}
			return os.WriteFile(filepath.Join(upper, fmt.Sprintf("layer-%d", n)), []byte(strings.Repeat("x", 10_000)), 0o644)
		}
	}
	return errdefs.ErrNotFound
}

// whole reports whether a layer made by addLayer has its file.
func whole(upper string, n int) bool {
	content, err := os.ReadFile(filepath.Join(upper, fmt.Sprintf("layer-%d", n)))
	return err == nil && len(content) == 10_000
}

// timeIsUp ends the time for which containers are refused because of doubtful layers.
func timeIsUp(ctx context.Context, s *Snapshotter) {
	s.unsynced.mu.Lock()
	s.unsynced.refused = time.Now().Add(-doubtLimit)
	s.unsynced.mu.Unlock()
	s.keepOverdue(ctx)
}

func unsyncedOf(t *testing.T, s *Snapshotter) (layers int, p PowerCutStatus) {
	t.Helper()
	st, err := s.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if st.PowerCut != nil {
		p = *st.PowerCut
	}
	return st.Unsynced, p
}

// TestAfterAPowerCutUnsyncedLayersAreUnpackedAgain: containers on them can't start before,
// and then see whole files; the layers' children and the containers of before stay.
func TestAfterAPowerCutUnsyncedLayersAreUnpackedAgain(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	s := initialised(t, m.o)
	base, baseUpper := addLayer(t, s, 1, "")
	top, topUpper := addLayer(t, s, 2, base)
	old, _ := addContainer(t, s, 3, top)
	settle(t, s)
	if n, _ := unsyncedOf(t, s); n != 2 {
		t.Fatalf("%d layers are not known to be on disk, want 2", n)
	}

	s = m.cut(s, baseUpper, topUpper)
	if _, p := unsyncedOf(t, s); p.Doubtful != 2 {
		t.Fatalf("after the power cut: %+v, want 2 doubtful layers", p)
	}
	if _, err := s.Prepare(t.Context(), containerKey(4), top); !errdefs.IsUnavailable(err) || !strings.Contains(err.Error(), "power cut") {
		t.Errorf("a container on a doubtful layer: %v", err)
	}
	if _, err := s.Mounts(t.Context(), old); !errdefs.IsUnavailable(err) {
		t.Errorf("the mounts of a container of before: %v", err)
	}
	if _, err := s.Stat(t.Context(), top); err != nil {
		t.Errorf("containerd would take the image for not unpacked: %v", err)
	}
	u := unpacker{}
	if err := s.Remake(t.Context(), u.unpack, pinned); err != nil {
		t.Fatal(err)
	}
	if want := []string{layerDigest(1), layerDigest(2)}; !slices.Equal(u.asked, want) {
		t.Errorf("unpacked %v, want %v: parents first", u.asked, want)
	}
	if !whole(baseUpper, 1) || !whole(topUpper, 2) {
		t.Error("the layers are still broken")
	}
	if _, err := s.Prepare(t.Context(), containerKey(4), top); err != nil {
		t.Errorf("a container after that: %v", err)
	}
	if _, err := s.Mounts(t.Context(), old); err != nil {
		t.Errorf("the mounts of the container of before: %v", err)
	}
	if n, p := unsyncedOf(t, s); n != 2 || p != (PowerCutStatus{Remade: 2}) {
		t.Errorf("%d unsynced, %+v; want 2, remade and not synced yet", n, p)
	}
	settle(t, s)
	m.syncWorks()
	mustBeClean(t, s, m.o)
}

// TestASyncMakesLayersTrusted: one for all of them; then a power cut costs nothing.
func TestASyncMakesLayersTrusted(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.syncWorks()
	s := initialised(t, m.o)
	parent := ""
	for n := range 20 {
		parent, _ = addLayer(t, s, n, parent)
	}
	eventually(t, "all layers are known to be on disk", func() bool { n, _ := unsyncedOf(t, s); return n == 0 })
	if m.syncs != 1 {
		t.Errorf("%d syncs for 20 layers, want 1", m.syncs)
	}
	s = m.cut(s)
	if n, p := unsyncedOf(t, s); n != 0 || p != (PowerCutStatus{}) {
		t.Errorf("after the power cut: %d unsynced, %+v", n, p)
	}
}

// TestACrashOfTheProcessAloneLosesNothing: the kernel still has the files.
func TestACrashOfTheProcessAloneLosesNothing(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	s := initialised(t, m.o)
	layer, _ := addLayer(t, s, 1, "")
	s = restarted(t, s, m.o)
	if n, p := unsyncedOf(t, s); n != 1 || p != (PowerCutStatus{}) {
		t.Errorf("%d unsynced, %+v; want the one from before, and no doubt", n, p)
	}
	if _, err := s.Prepare(t.Context(), containerKey(2), layer); err != nil {
		t.Error(err)
	}
}

// TestAnOrderlyShutdownLeavesNoDoubt: the last sync comes with the end of the process.
func TestAnOrderlyShutdownLeavesNoDoubt(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.syncWorks()
	s := initialised(t, m.o)
	addLayer(t, s, 1, "")
	s = m.cut(s)
	if n, p := unsyncedOf(t, s); n != 0 || p != (PowerCutStatus{}) {
		t.Errorf("after the shutdown: %d unsynced, %+v", n, p)
	}
}

// TestAFailedSyncIsNotMadeGoodByTheNext: the kernel reports lost data once.
func TestAFailedSyncIsNotMadeGoodByTheNext(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	s := initialised(t, m.o)
	_, lost := addLayer(t, s, 1, "")
	eventually(t, "the sync has failed", func() bool { n, _ := unsyncedOf(t, s); return n == 0 })
	m.syncWorks()
	addLayer(t, s, 2, "")
	s = m.cut(s, lost)
	if _, p := unsyncedOf(t, s); p.Doubtful != 1 {
		t.Errorf("after the power cut: %+v, want the layer of the failed sync to be doubtful", p)
	}
}

// TestALayerThatCantBeUnpackedAgainIsUsedAsItIs, as on a node without cleave: at once if its
// compressed layer is gone, else some minutes after it was first in the way of a container.
func TestALayerThatCantBeUnpackedAgainIsUsedAsItIs(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name  string
		fails error
		gone  bool
	}{
		{"its compressed layer is gone", fmt.Errorf("blob: %w", errdefs.ErrNotFound), true},
		{"it is damaged", errors.New("wrong digest"), false},
		{"containerd does not answer", fmt.Errorf("containerd: %w", errdefs.ErrUnavailable), false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			m := newMachine(t)
			s := initialised(t, m.o)
			layer, _ := addLayer(t, s, 1, "")
			s = m.cut(s)
			u := unpacker{fails: tc.fails}
			if err := s.Remake(t.Context(), u.unpack, pinned); (err == nil) != tc.gone {
				t.Errorf("the first attempt: %v", err)
			}
			if !tc.gone {
				s.keepOverdue(t.Context())
				if _, err := s.Prepare(t.Context(), containerKey(2), layer); !errdefs.IsUnavailable(err) || !strings.Contains(err.Error(), tc.fails.Error()) {
					t.Errorf("a container on it: %v, want it refused with the reason", err)
				}
				s.keepOverdue(t.Context())
				if _, p := unsyncedOf(t, s); p.Doubtful != 1 {
					t.Fatalf("it is trusted at once: %+v", p)
				}
				s.unsynced.mu.Lock()
				s.unsynced.refused = s.unsynced.refused.Add(-doubtLimit)
				s.unsynced.mu.Unlock()
				s.keepOverdue(t.Context())
			}
			if _, p := unsyncedOf(t, s); p.Kept != 1 || p.Doubtful != 0 || !strings.Contains(p.Reason, tc.fails.Error()) {
				t.Errorf("the status is %+v", p)
			}
			if _, err := s.Prepare(t.Context(), containerKey(3), layer); err != nil {
				t.Errorf("a container on it in the end: %v", err)
			}
			asked := len(u.asked)
			if err := s.Remake(t.Context(), u.unpack, pinned); err != nil || len(u.asked) > asked {
				t.Errorf("a layer in use is unpacked again: %v", err)
			}
		})
	}
}

// TestALayerThatIsUsedIsNotReplaced, not even if its unpacking began before.
func TestALayerThatIsUsedIsNotReplaced(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	s := initialised(t, m.o)
	_, upper := addLayer(t, s, 1, "")
	s = m.cut(s, upper)
	u := unpacker{}
	if err := s.Remake(t.Context(), func(ctx context.Context, namespace, chainID string, mounts []*types.Mount) error {
		timeIsUp(ctx, s)
		return u.unpack(ctx, namespace, chainID, mounts)
	}, pinned); err != nil {
		t.Error(err)
	}
	if whole(upper, 1) {
		t.Error("its folder was replaced")
	}
	settle(t, s)
	mustBeClean(t, s, m.o)
}

// TestDoubtfulLayersAreRemoved like any other, also while they are being unpacked again.
func TestDoubtfulLayersAreRemoved(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	s := initialised(t, m.o)
	one, _ := addLayer(t, s, 1, "")
	two, _ := addLayer(t, s, 2, "")
	s = m.cut(s)
	mustRemove(t, s, one)
	u := unpacker{}
	if err := s.Remake(t.Context(), func(ctx context.Context, namespace, chainID string, mounts []*types.Mount) error {
		return errors.Join(u.unpack(ctx, namespace, chainID, mounts), s.Remove(ctx, two))
	}, pinned); err != nil {
		t.Error(err)
	}
	if n, p := unsyncedOf(t, s); n != 0 || p.Doubtful != 0 || len(u.asked) != 1 {
		t.Errorf("%d unsynced, %+v, unpacked %v", n, p, u.asked)
	}
	settle(t, s)
	if r := mustBeClean(t, s, m.o); r.Folders != 0 {
		t.Errorf("%d folders are left", r.Folders)
	}
}

// TestOnlyThePinnedContainerdReplacesLayers: their old folders are deleted.
func TestOnlyThePinnedContainerdReplacesLayers(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.o.AnyContainerd = false
	s := initialised(t, m.o)
	addLayer(t, s, 1, "")
	s = m.cut(s)
	u := unpacker{}
	if err := s.Remake(t.Context(), u.unpack, pinned); !errdefs.IsUnavailable(err) || len(u.asked) > 0 {
		t.Errorf("without a known containerd: %v, unpacked %v", err, u.asked)
	}
	if err := s.ConfirmContainerd(t.Context(), "it"); err != nil {
		t.Fatal(err)
	}
	if err := s.Remake(t.Context(), u.unpack, pinned); err != nil {
		t.Error(err)
	}
}

// TestHalfAReplacement kills the process at each step of it. At the next start the layer is
// still doubtful, and nothing is left behind after it was unpacked again.
func TestHalfAReplacement(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name  string
		point fault.Point
		boot  string // of the next start
		lost  bool   // the layer's folder itself
	}{
		{"unpacked before the process dies", fault.RemakeUnpacked, "next", false},
		{"in place before the process dies", fault.RemakeOpen, "next", false},
		{"unpacked before the power is cut again", fault.RemakeUnpacked, "third", false},
		{"in place before the power is cut again", fault.RemakeOpen, "third", false},
		{"in place and lost with the power", fault.RemakeOpen, "third", true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			m := newMachine(t)
			s := initialised(t, m.o)
			layer, upper := addLayer(t, s, 1, "")
			key, _ := addContainer(t, s, 2, layer)
			if err := m.cut(s, upper).Close(); err != nil {
				t.Fatal(err)
			}
			crash(t, m.o, tc.point, 1)
			m.boot(tc.boot)
			if tc.lost {
				if err := os.RemoveAll(filepath.Dir(upper)); err != nil {
					t.Fatal(err)
				}
			}
			s = opened(t, m.o)
			if _, p := unsyncedOf(t, s); p.Doubtful != 1 {
				t.Fatalf("at the next start: %+v, want it still doubtful", p)
			}
			u := unpacker{}
			if err := s.Remake(t.Context(), u.unpack, pinned); err != nil {
				t.Fatal(err)
			}
			if !whole(upper, 1) {
				t.Error("the layer is still broken")
			}
			if _, err := s.Mounts(t.Context(), key); err != nil {
				t.Error(err)
			}
			settle(t, s)
			if r := mustBeClean(t, s, m.o); r.Folders != 2 || r.Trash != 0 {
				t.Errorf("left behind: %+v", r)
			}
		})
	}
}

// TestRecordsOfAnOlderVersion: its layers have no note and are trusted, and layers that it
// has served since the power cut may be in use.
func TestRecordsOfAnOlderVersion(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	s := initialised(t, m.o)
	old, _ := addLayer(t, s, 1, "")
	if err := s.db.run(t.Context(), write{do: func(_ context.Context, b *bolt.Bucket) error { return b.DeleteBucket(unsyncedBucket) }}); err != nil {
		t.Fatal(err)
	}
	addLayer(t, s, 2, "")
	s = m.cut(s)
	if _, p := unsyncedOf(t, s); p.Doubtful != 1 {
		t.Errorf("%+v, want only the layer with a note to be doubtful", p)
	}
	if _, err := s.Prepare(t.Context(), containerKey(3), old); err != nil {
		t.Errorf("a container on a layer without a note: %v", err)
	}
	// The older version records the roots in each boot, too, and knows no doubt.
	if err := s.db.run(t.Context(), write{do: func(_ context.Context, b *bolt.Bucket) error { return b.Delete(doubtedKey) }}); err != nil {
		t.Fatal(err)
	}
	s = restarted(t, s, m.o)
	if n, p := unsyncedOf(t, s); n != 0 || p != (PowerCutStatus{}) {
		t.Errorf("%d unsynced, %+v: layers are replaced below containers that an older version has started", n, p)
	}
}

// pinned is a [PlanDrop] for layers that have to stay.
func pinned(context.Context, string, string) (func(context.Context) error, error) {
	return nil, errdefs.ErrFailedPrecondition.WithMessage("its image is pinned")
}

// TestALayerWithoutItsBlobIsDropped, but never one that containers may run on.
func TestALayerWithoutItsBlobIsDropped(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name string
		// meanwhile happens while containerd's store is read.
		meanwhile func(context.Context, *Snapshotter) error
		fails     bool
		want      PowerCutStatus
	}{
		{"with its child", func(context.Context, *Snapshotter) error { return nil }, false, PowerCutStatus{Dropped: 1}},
		{"the store can't be read", func(context.Context, *Snapshotter) error { return errdefs.ErrUnavailable }, true, PowerCutStatus{Doubtful: 2}},
		{"the time is up", func(ctx context.Context, s *Snapshotter) error {
			timeIsUp(ctx, s)
			return nil
		}, false, PowerCutStatus{Dropped: 1}},
		{"it was pulled again", func(ctx context.Context, s *Snapshotter) error {
			_, err := s.Prepare(ctx, "k8s.io/90/again", "")
			return errors.Join(err, s.Commit(ctx, "k8s.io/91/"+layerDigest(1), "k8s.io/90/again"))
		}, true, PowerCutStatus{Doubtful: 2}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			m := newMachine(t)
			s := initialised(t, m.o)
			base, _ := addLayer(t, s, 1, "")
			top, _ := addLayer(t, s, 2, base)
			s = m.cut(s)
			u := unpacker{fails: errdefs.ErrNotFound}
			err := s.Remake(t.Context(), u.unpack, func(ctx context.Context, _, _ string) (func(context.Context) error, error) {
				return func(ctx context.Context) error { return errors.Join(s.Remove(ctx, top), s.Remove(ctx, base)) }, tc.meanwhile(ctx, s)
			})
			_, got := unsyncedOf(t, s)
			if got.Reason = ""; got != tc.want || (err != nil) != tc.fails {
				t.Errorf("got %+v, %v; want %+v", got, err, tc.want)
			}
		})
	}
}
