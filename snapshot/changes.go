package snapshot

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"time"

	storeevents "github.com/containerd/containerd/api/events"
	eventsapi "github.com/containerd/containerd/api/services/events/v1"
	"github.com/containerd/containerd/api/types"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// changes collects what events reported since the last take. There are none for
// leases, downloads, views and labels, and none for content that the garbage
// collector removes (CTD-92).
type changes struct {
	mu sync.Mutex
	// following says that events are being received; guarded by mu.
	following bool
	// generation counts events, stream counts streams of them; guarded by mu.
	generation, stream uint64
	// snapshots are the snapshots in these events; guarded by mu.
	snapshots map[place]map[string]bool
	// containers are the containers in these events, for the namespaces that takeContainers was called for; guarded by mu.
	containers map[string]map[string]bool
	// imageRemovals counts the events for names of images; guarded by mu.
	imageRemovals uint64
	// ready is closed while following; guarded by mu.
	ready chan struct{}
}

func newChanges() *changes {
	return &changes{snapshots: map[place]map[string]bool{}, containers: map[string]map[string]bool{}, ready: make(chan struct{})}
}

// taken are the changes up to some moment.
type taken struct {
	// snapshots have changed since the previous moment.
	snapshots map[place]map[string]bool
	// generation and stream are the counts at that moment: data read during
	// another stream is outdated. following is false if no events are being
	// received.
	generation, stream uint64
	following          bool
}

// take returns the changes, and clears them.
func (c *changes) take() taken {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := taken{snapshots: c.snapshots, generation: c.generation, stream: c.stream, following: c.following}
	c.snapshots = map[place]map[string]bool{}
	return t
}

// takeContainers returns the IDs of a namespace's containers that have changed since the last call; nil if that is unknown.
func (c *changes) takeContainers(namespace string) map[string]bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	ids := c.containers[namespace]
	if c.following {
		c.containers[namespace] = map[string]bool{}
	}
	return ids
}

// same says whether there was no event since, and no gap.
func (c *changes) same(generation uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.following && c.generation == generation
}

// Mark is a position in containerd's events.
type Mark struct{ generation uint64 }

// Mark is the present position.
func (r *Reader) Mark() Mark {
	r.changes.mu.Lock()
	defer r.changes.mu.Unlock()
	return Mark{generation: r.changes.generation}
}

// Since says that no event has reported a change since a mark. Without
// [Reader.Follow] it is false, because that is unknown.
func (r *Reader) Since(m Mark) bool { return r.changes.same(m.generation) }

// ImageRemovals grows with each image that is removed during [Reader.Follow].
func (r *Reader) ImageRemovals() uint64 {
	r.changes.mu.Lock()
	defer r.changes.mu.Unlock()
	return r.changes.imageRemovals
}

// follow says whether events are received from now on. Between two streams
// anything may have changed.
func (c *changes) follow(following bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.generation++
	if c.following == following {
		return
	}
	c.following = following
	if following {
		c.stream++
		close(c.ready)
	} else {
		c.ready = make(chan struct{})
		clear(c.containers)
		c.snapshots = map[place]map[string]bool{}
	}
}

func (c *changes) whenReady() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.ready
}

// tell processes an event.
func (c *changes) tell(namespace string, event *anypb.Any) {
	message, err := event.UnmarshalNew()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.generation++
	if err != nil {
		return // an unknown kind of event; something has changed
	}
	changed := func(snapshotter, key string) {
		at := place{namespace, snapshotter}
		if c.snapshots[at] == nil {
			c.snapshots[at] = map[string]bool{}
		}
		c.snapshots[at][key] = true
	}
	switch e := message.(type) {
	case interface{ GetID() string }: // a container was created, updated or deleted
		if ids := c.containers[namespace]; ids != nil {
			ids[e.GetID()] = true
		}
	case *storeevents.ImageDelete:
		c.imageRemovals++
	case *storeevents.SnapshotPrepare:
		changed(e.GetSnapshotter(), e.GetKey())
	case *storeevents.SnapshotCommit:
		changed(e.GetSnapshotter(), e.GetKey())
		changed(e.GetSnapshotter(), e.GetName())
	case *storeevents.SnapshotRemove:
		changed(e.GetSnapshotter(), e.GetKey())
	}
}

const (
	// markTopic is the topic of the event that shows that a stream has begun:
	// containerd does not report that.
	markTopic = "/cleave/following"
	// markEvery is how often it is sent until it arrives.
	markEvery = 50 * time.Millisecond
	// followAgain is the pause before a new attempt when the stream has ended.
	followAgain = time.Second
	// markNamespace is the namespace of that event, which needs one.
	markNamespace = "cleave"
)

// followed are the topics of changes to the store (CTD-90).
var followed = []string{`topic~="^/(snapshot|images|content|containers|sandboxes|namespaces)/"`}

// Follow receives containerd's events until ctx ends; then it returns nil. If
// the stream breaks, because containerd restarts, it opens another one, and the
// next reading reads everything. Concurrent calls share one subscription.
// Without [Full] support it follows none, so that each reading reads everything.
func (r *Reader) Follow(ctx context.Context) error {
	if r.following.take(ctx) != nil {
		return nil
	}
	defer r.following.give()
	for ctx.Err() == nil {
		pause := currentFor // it may be upgraded
		if r.store("").Support(ctx) == Full {
			_ = r.follow(ctx) //nolint:errcheck // it is retried, and readings don't rely on it meanwhile
			pause = followAgain
		}
		r.changes.follow(false)
		select {
		case <-ctx.Done():
		case <-time.After(pause):
		}
	}
	return nil
}

// follow receives one stream of events.
func (r *Reader) follow(ctx context.Context) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	client := eventsapi.NewEventsClient(r.conn)
	mark := markTopic + "/" + rand.Text()
	stream, err := client.Subscribe(ctx, &eventsapi.SubscribeRequest{Filters: append([]string{`topic=="` + mark + `"`}, followed...)})
	if err != nil {
		cancel()
		return fmt.Errorf("subscribe to containerd's events: %w", err)
	}
	arrived := make(chan struct{})
	var marking errgroup.Group
	marking.Go(func() error { return r.mark(ctx, mark, arrived) })
	defer func() {
		cancel()
		err = errors.Join(err, marking.Wait())
	}()
	following := false
	for {
		var e *types.Envelope
		if e, err = stream.Recv(); err != nil {
			return fmt.Errorf("receive containerd's events: %w", err)
		}
		switch {
		case e.GetTopic() == mark && following: // an earlier one arrived late
		case e.GetTopic() == mark:
			following = true
			close(arrived)
			r.changes.follow(true)
		default:
			r.changes.tell(e.GetNamespace(), e.GetEvent())
		}
	}
}

// mark sends an event until it arrives.
func (r *Reader) mark(ctx context.Context, topic string, arrived <-chan struct{}) error {
	event := &anypb.Any{TypeUrl: string((&emptypb.Empty{}).ProtoReflect().Descriptor().FullName())}
	tick := time.NewTicker(markEvery)
	defer tick.Stop()
	for {
		if _, err := eventsapi.NewEventsClient(r.conn).Publish(r.store(markNamespace).in(ctx), &eventsapi.PublishRequest{Topic: topic, Event: event}); err != nil {
			return fmt.Errorf("mark the beginning of containerd's events: %w", err)
		}
		select {
		case <-arrived:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
	}
}

// followTimeout bounds the wait for the first event of a reading that receives
// events only while it runs.
const followTimeout = 5 * time.Second

// ReadContents reads a store once, and receives its events only meanwhile; for a
// command.
func ReadContents(ctx context.Context, conn grpc.ClientConnInterface) (*inventory.Contents, error) {
	r := NewReader(conn)
	if r.store("").Support(ctx) != Full {
		return nil, ErrUnsupported
	}
	following, cancel := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- r.Follow(following) }()
	select {
	case <-r.changes.whenReady():
	case <-time.After(followTimeout): // it reads without events, and reports the contents as unsettled
	case <-ctx.Done():
	}
	c, err := r.Read(ctx)
	cancel()
	return c, errors.Join(err, <-ended)
}
