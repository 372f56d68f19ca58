package store_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/internal/garbage/orphans"
	"github.com/cleave-cri/cleave/internal/node/store"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// fixed gives every part 4 KiB; further ones are unknown.
type fixed struct{}

func (fixed) Snapshot(_ string, s *inventory.Snapshot) (inventory.Figure, bool) {
	return inventory.Figure{Filesystem: "8:1", Bytes: 4096, Inodes: 1}, s.Kind == inventory.Committed
}

func (fixed) Blob(*inventory.Blob) (inventory.Figure, bool) {
	return inventory.Figure{Filesystem: "8:2", Bytes: 4096, Inodes: 1}, true
}

func (fixed) Ingest(*inventory.Ingest) (inventory.Figure, bool) { return inventory.Figure{}, false }

func TestPagesSayWhatIsNotKnown(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 11, 30, 12, 0, 0, 0, time.UTC)
	c := &inventory.Contents{At: now, Namespaces: []inventory.Namespace{{
		Name:   "k8s.io",
		Images: []inventory.Record{{Name: "registry.example/a:1", Target: "sha256:m"}},
		Blobs:  []inventory.Blob{{Digest: "sha256:m"}},
		Snapshots: []inventory.Snapshot{
			{Snapshotter: "overlayfs", Key: "lost", Kind: inventory.Active, CreatedAt: now.Add(-time.Hour)},
		},
	}}}
	text := func(c *inventory.Contents) (images, leftovers string) {
		t.Helper()
		p := inventory.Build(c, fixed{})
		p.Unmeasured = []error{errors.New("a figure is missing")}
		var a, b strings.Builder
		if err := errors.Join(store.ImagesOf(p).WriteText(&a, now), orphans.ListOf(p, p.Orphans(inventory.Surroundings{}), nil).WriteText(&b, now)); err != nil {
			t.Fatal(err)
		}
		return a.String(), b.String()
	}
	contains := func(what, text string, parts ...string) {
		t.Helper()
		for _, part := range parts {
			if !strings.Contains(text, part) {
				t.Errorf("%s has no %q:\n%s", what, part, text)
			}
		}
	}
	images, orphans := text(c)
	contains("images", images, "registry.example/a:1", "4.0Ki", "1 parts are not measured", "! a figure is missing")
	contains("orphans", orphans, "snapshot overlayfs/lost in namespace k8s.io: size unknown, 1h0m0s old", "Nothing was removed")

	c.Unread = []string{"snapshotter split is away"}
	images, orphans = text(c)
	contains("images", images, "not read: snapshotter split is away")
	contains("orphans", orphans, "Nothing is called an orphan", "not read")
	if strings.Contains(orphans, "lost") {
		t.Errorf("an orphan is told while a part is unread:\n%s", orphans)
	}
}

// Other users of containerd are named with their bytes.
func TestImagesNamesOtherUsers(t *testing.T) {
	t.Parallel()
	c := &inventory.Contents{Namespaces: []inventory.Namespace{
		{
			Name: "k8s.io", Snapshots: []inventory.Snapshot{{Snapshotter: "overlayfs", Key: "layer"}},
			Leases: []inventory.Lease{{ID: "left", Resources: []inventory.Resource{{Type: "snapshots/overlayfs", ID: "layer"}}}, {ID: "empty"}},
		},
		{Name: "moby", Images: []inventory.Record{{Name: "theirs", Target: "sha256:m"}}, Blobs: []inventory.Blob{{Digest: "sha256:m"}, {Digest: "sha256:n"}}},
	}}
	list := store.ImagesOf(inventory.Build(c, fixed{}))
	var text strings.Builder
	if err := list.WriteText(&text, time.Time{}); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"  namespace moby: 8.0Ki\n", "  namespace k8s.io: 4.0Ki\n", "  lease left of namespace k8s.io: 4.0Ki that nothing else needs\n", " moby "} {
		if !strings.Contains(text.String(), want) {
			t.Errorf("there is no %q:\n%s", want, text.String())
		}
	}
	if len(list.Holdings) != 3 {
		t.Errorf("holdings %+v, want two namespaces and a lease", list.Holdings)
	}
}
