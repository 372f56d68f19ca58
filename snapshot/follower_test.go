package snapshot

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	containersapi "github.com/containerd/containerd/api/services/containers/v1"
	introspectionapi "github.com/containerd/containerd/api/services/introspection/v1"
	snapshotsapi "github.com/containerd/containerd/api/services/snapshots/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// oneLayer are snapshotters with a layer each, which count how often they are listed.
type oneLayer struct {
	snapshotsapi.UnimplementedSnapshotsServer
	lists      atomic.Int64
	dead, gone atomic.Bool
}

func (s *oneLayer) List(r *snapshotsapi.ListSnapshotsRequest, out snapshotsapi.Snapshots_ListServer) error {
	if r.GetSnapshotter() == "works" {
		s.lists.Add(1)
	} else if s.dead.Load() {
		return status.Error(codes.Unavailable, "connection refused")
	}
	return out.Send(&snapshotsapi.ListSnapshotsResponse{Info: []*snapshotsapi.Info{{Name: "layer", Kind: snapshotsapi.Kind_COMMITTED}}})
}

func (s *oneLayer) Stat(_ context.Context, r *snapshotsapi.StatSnapshotRequest) (*snapshotsapi.StatSnapshotResponse, error) {
	switch {
	case s.gone.Load():
		return nil, status.Error(codes.NotFound, "no such snapshot")
	case r.GetSnapshotter() != "works" && s.dead.Load():
		return nil, status.Error(codes.Unavailable, "connection refused")
	}
	return &snapshotsapi.StatSnapshotResponse{Info: &snapshotsapi.Info{Name: r.GetKey()}}, nil
}

// The store is listed again whenever the last inventory may be wrong, and not otherwise.
func TestAFollowerListsByNeed(t *testing.T) {
	t.Parallel()
	snapshotters := &oneLayer{}
	conn := serve(t, func(server *grpc.Server) {
		introspectionapi.RegisterIntrospectionServer(server, twoPlugins{})
		containersapi.RegisterContainersServer(server, noContainers{})
		snapshotsapi.RegisterSnapshotsServer(server, snapshotters)
	})
	r := NewReader(conn)
	f := NewFollower(r, "k8s.io")
	for _, step := range []struct {
		what    string
		happens func()
		listed  bool
		unread  bool
	}{
		{what: "the first", listed: true},
		{what: "no events are received", listed: true},
		{what: "they are from now on", happens: func() { r.changes.follow(true) }, listed: true},
		{what: "nothing has happened"},
		{what: "an event that is not about snapshots", happens: func() { r.changes.tell("k8s.io", nil) }},
		{what: "nothing since"},
		{what: "views have no events", happens: func() { f.readAt = time.Now().Add(-currentFor); clear(r.listed) }, listed: true},
		{what: "a layer is gone before its event", happens: func() { snapshotters.gone.Store(true) }, listed: true},
		{what: "a snapshotter has ended", happens: func() { snapshotters.gone.Store(false); snapshotters.dead.Store(true) }, listed: true, unread: true},
		{what: "it is still away, and the other one is known by its events", unread: true},
		{what: "it is back", happens: func() { snapshotters.dead.Store(false) }},
		{what: "and stays"},
		{what: "the stream has ended", happens: func() { r.changes.follow(false) }, listed: true},
	} {
		if step.happens != nil {
			step.happens()
		}
		before := snapshotters.lists.Load()
		inv, err := f.Inventory(t.Context())
		if listed := snapshotters.lists.Load() > before; listed != step.listed {
			t.Errorf("%s: listed is %t", step.what, listed)
		}
		if step.unread != errors.Is(err, ErrUnread) || !step.unread && (err != nil || len(inv.Layers) != 2) {
			t.Errorf("%s: %+v, %v", step.what, inv, err)
		}
	}
}
