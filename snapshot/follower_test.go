package snapshot

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	storeevents "github.com/containerd/containerd/api/events"
	containersapi "github.com/containerd/containerd/api/services/containers/v1"
	introspectionapi "github.com/containerd/containerd/api/services/introspection/v1"
	snapshotsapi "github.com/containerd/containerd/api/services/snapshots/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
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

// someContainers are those with the IDs from first to last. They count how often they are listed.
type someContainers struct {
	containersapi.UnimplementedContainersServer
	first, last, lists atomic.Int64
}

func (c *someContainers) ListStream(_ *containersapi.ListContainersRequest, out containersapi.Containers_ListStreamServer) (err error) {
	c.lists.Add(1)
	for id := c.first.Load(); id <= c.last.Load() && err == nil; id++ {
		err = out.Send(&containersapi.ListContainerMessage{Container: &containersapi.Container{ID: strconv.FormatInt(id, 10)}})
	}
	return err
}

func (c *someContainers) Get(_ context.Context, r *containersapi.GetContainerRequest) (*containersapi.GetContainerResponse, error) {
	id, err := strconv.ParseInt(r.GetID(), 10, 64)
	if err == nil && (id < c.first.Load() || id > c.last.Load()) {
		err = status.Error(codes.NotFound, "no such container")
	}
	return &containersapi.GetContainerResponse{Container: &containersapi.Container{ID: r.GetID()}}, err
}

func TestAFollowerAsksOnlyForChangedContainers(t *testing.T) {
	t.Parallel()
	containers := &someContainers{}
	r := NewReader(serve(t, func(server *grpc.Server) { containersapi.RegisterContainersServer(server, containers) }))
	f := NewFollower(r, "k8s.io")
	tell := func(event proto.Message) {
		packed, err := anypb.New(event)
		if err != nil {
			t.Fatal(err)
		}
		r.changes.tell("k8s.io", packed)
	}
	for _, step := range []struct {
		what        string
		first, last int64
		happens     func()
		listed      bool
	}{
		{"the first", 1, 20, func() { r.changes.follow(true) }, true},
		{"one is created", 1, 21, func() { tell(&storeevents.ContainerCreate{ID: "21"}) }, false},
		{"one is deleted", 2, 21, func() { tell(&storeevents.ContainerDelete{ID: "1"}) }, false},
		{"events were lost", 5, 21, func() { r.changes.follow(false); r.changes.follow(true) }, true},
		{"a question has failed", 5, 22, func() {
			tell(&storeevents.ContainerCreate{ID: "no number"})
			if _, err := f.followContainers(t.Context()); err == nil {
				t.Error("no error")
			}
		}, true},
	} {
		containers.first.Store(step.first)
		containers.last.Store(step.last)
		step.happens()
		list, err := f.followContainers(t.Context())
		if listed := containers.lists.Swap(0) > 0; err != nil || listed != step.listed || int64(len(list)) != step.last-step.first+1 {
			t.Errorf("%s: %d containers, %v; listed: %t", step.what, len(list), err, listed)
		}
	}
}
