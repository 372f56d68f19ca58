package snapshot

import (
	"context"
	"sync/atomic"
	"testing"

	snapshotsapi "github.com/containerd/containerd/api/services/snapshots/v1"
	"google.golang.org/grpc"

	"github.com/cleave-cri/cleave/snapshot/inventory"
)

type equalSnapshots struct {
	snapshotsapi.UnimplementedSnapshotsServer
}

func (equalSnapshots) Usage(context.Context, *snapshotsapi.UsageRequest) (*snapshotsapi.UsageResponse, error) {
	return &snapshotsapi.UsageResponse{Size: 1000, Inodes: 3}, nil
}

// TestThinPoolIsNotOnTheRootsDisk: devmapper's root has only its database, so its
// layers don't free space there.
func TestThinPoolIsNotOnTheRootsDisk(t *testing.T) {
	t.Parallel()
	conn := serve(t, func(server *grpc.Server) { snapshotsapi.RegisterSnapshotsServer(server, equalSnapshots{}) })
	c := &inventory.Contents{
		Snapshotters: []Snapshotter{{Name: "devmapper", Root: "/var/lib/devmapper"}, {Name: "overlayfs", Root: "/var/lib/overlayfs"}},
		Namespaces: []inventory.Namespace{{Name: "k8s.io", Snapshots: []inventory.Snapshot{
			{Snapshotter: "devmapper", Key: "sha256:1", Kind: inventory.Committed}, {Snapshotter: "overlayfs", Key: "sha256:1", Kind: inventory.Committed},
		}}},
	}
	figures, problems := NewMeasurer(conn, func(string) (string, error) { return "8:1", nil }).Measure(t.Context(), c)
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	total := inventory.Build(c, figures).Total
	if total.On("8:1").Bytes != 1000 || total.Bytes() != 2000 || total.Unknown > 0 {
		t.Errorf("%+v, want 1000 of 2000 bytes on the disk", total)
	}
}

type countedSnapshots struct {
	equalSnapshots
	asked atomic.Int64
}

func (c *countedSnapshots) Usage(ctx context.Context, r *snapshotsapi.UsageRequest) (*snapshotsapi.UsageResponse, error) {
	c.asked.Add(1)
	return c.equalSnapshots.Usage(ctx, r)
}

func TestALayerIsMeasuredOnceUnlessItMayGrow(t *testing.T) {
	t.Parallel()
	for snapshotter, want := range map[string]int64{"overlayfs": 1, Split: 1, "stargz": 2} {
		layers := &countedSnapshots{}
		m := NewMeasurer(serve(t, func(server *grpc.Server) { snapshotsapi.RegisterSnapshotsServer(server, layers) }), nil)
		c := &inventory.Contents{Namespaces: []inventory.Namespace{{
			Name: "k8s.io", Snapshots: []inventory.Snapshot{{Snapshotter: snapshotter, Key: "sha256:1", Kind: inventory.Committed}},
		}}}
		m.Measure(t.Context(), c)
		m.Measure(t.Context(), c)
		if got := layers.asked.Load(); got != want {
			t.Errorf("%s was asked %d times, want %d", snapshotter, got, want)
		}
	}
}
