package snapshot

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/containerd/platforms"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/cleave-cri/cleave/snapshot/inventory"
)

const (
	// maxRounds is how often the store is read again because it changed
	// meanwhile.
	maxRounds = 4
	// resyncAfter is when all snapshots are listed again even without an event:
	// views and changed labels have none (CTD-92).
	resyncAfter = 10 * time.Minute
	// readsAtOnce is how many documents or leases are read concurrently.
	readsAtOnce = 32
	// maxLevels is how deep documents are followed: indexes in indexes, a
	// manifest, a configuration.
	maxLevels = 8
)

// Reader reads the whole content of a containerd, in all namespaces. Expensive
// parts are read once: documents never change, and of the snapshots only those
// with an event are requested again, while [Reader.Follow] runs. containerd
// answers everything else from its own database, in streams where possible.
type Reader struct {
	conn     grpc.ClientConnInterface
	platform platforms.MatchComparer
	changes  *changes

	// following is held by the one call of Follow that is subscribed.
	following lock
	// mu serializes readings. It is held while containerd is called: there is
	// one reading at a time, and no other use of it.
	mu lock
	// documents by digest; guarded by mu.
	documents map[string]inventory.Document
	// snapshots by place; guarded by mu.
	snapshots map[place]map[string]inventory.Snapshot
	// stream is the stream of events that keeps snapshots up to date; guarded
	// by mu.
	stream uint64
	// listed is when the snapshots of a place were listed; guarded by mu.
	listed map[place]time.Time
}

// place is a snapshotter in a namespace.
type place struct{ namespace, snapshotter string }

// lock is a mutex for which waiting can be cancelled.
type lock chan struct{}

func newLock() lock { return make(lock, 1) }

func (l lock) take(ctx context.Context) error {
	select {
	case l <- struct{}{}:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("look at containerd's store: %w", ctx.Err())
	}
}

func (l lock) give() { <-l }

// NewReader returns a Reader on a connection to containerd's socket.
func NewReader(conn grpc.ClientConnInterface) *Reader {
	return &Reader{
		conn: conn, platform: platforms.Only(platforms.DefaultSpec()), changes: newChanges(), following: newLock(), mu: newLock(),
		documents: map[string]inventory.Document{}, snapshots: map[place]map[string]inventory.Snapshot{}, listed: map[place]time.Time{},
	}
}

func (r *Reader) store(namespace string) *Store { return NewStore(r.conn, namespace) }

// Read returns the present content of the store. containerd has no transaction
// over its lists: if a container or an image is created between two of them, a
// layer in use seems to have no user. So if an event reports a change meanwhile,
// it reads again, up to maxRounds times and while ctx leaves the time, since on a busy node
// changes never end. After that, and without [Reader.Follow], the contents are marked as unsettled.
//
// A snapshotter that does not answer is no error but listed in Unread.
func (r *Reader) Read(ctx context.Context) (*inventory.Contents, error) {
	if err := r.mu.take(ctx); err != nil {
		return nil, err
	}
	defer r.mu.give()
	for round := 1; ; round++ {
		began := time.Now()
		told := r.catchUp(ctx)
		c, err := r.readAll(ctx)
		if status.Code(err) == codes.Unimplemented {
			return nil, ErrUnsupported
		}
		if err != nil {
			return nil, err
		}
		settled := told.following && r.changes.same(told.generation)
		if settled || !told.following || round == maxRounds || !timeFor(ctx, time.Since(began)) {
			c.Unsettled = !settled
			return c, nil
		}
	}
}

// timeFor says whether ctx leaves time for a round that takes twice as long as the last, and for the caller's use of it.
func timeFor(ctx context.Context, last time.Duration) bool {
	deadline, limited := ctx.Deadline()
	return !limited || time.Until(deadline) > 4*last
}

// catchUp applies the events so far to the known snapshots, and returns them.
func (r *Reader) catchUp(ctx context.Context) taken {
	// Events from now on may be about changes after the reading.
	told := r.changes.take()
	if !told.following || told.stream != r.stream {
		clear(r.snapshots)
		r.stream = told.stream
	}
	for at, keys := range told.snapshots {
		if err := r.renew(ctx, at, keys); err != nil {
			delete(r.snapshots, at) // listing them reports the error
		}
	}
	return told
}

func (r *Reader) readAll(ctx context.Context) (*inventory.Contents, error) {
	c := &inventory.Contents{At: time.Now()}
	var err error
	if c.Snapshotters, c.ContentRoot, err = r.store("").plugins(ctx); err != nil {
		return nil, err
	}
	names, err := r.store("").namespaces(ctx)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		read, unread, err := r.readNamespace(ctx, name, c.Snapshotters)
		if err != nil {
			return nil, fmt.Errorf("read namespace %s: %w", name, err)
		}
		c.Namespaces = append(c.Namespaces, read)
		c.Unread = append(c.Unread, unread...)
	}
	if err := r.readDocuments(ctx, c); err != nil {
		return nil, err
	}
	// The next reading may begin while a picture is made from this one.
	c.Documents = maps.Clone(r.documents)
	return c, nil
}

// readNamespace reads leases first: until a pull has created the image, its
// lease holds the parts. It reads them again at the end, and uses both lists: a
// lease that was created or deleted meanwhile counts.
func (r *Reader) readNamespace(ctx context.Context, name string, snapshotters []inventory.Snapshotter) (_ inventory.Namespace, unread []string, _ error) {
	s := r.store(name)
	ns := inventory.Namespace{Name: name}
	before, err := s.leases(ctx)
	if err != nil {
		return ns, nil, err
	}
	if ns.Containers, err = s.containers(ctx); err != nil {
		return ns, nil, err
	}
	if ns.Sandboxes, err = s.sandboxes(ctx); err != nil {
		return ns, nil, err
	}
	if ns.Images, err = s.images(ctx); err != nil {
		return ns, nil, err
	}
	if ns.Blobs, err = s.blobs(ctx); err != nil {
		return ns, nil, err
	}
	if ns.Ingests, err = s.ingests(ctx); err != nil {
		return ns, nil, err
	}
	for _, sn := range snapshotters {
		if err := r.readSnapshots(ctx, place{name, sn.Name}); err != nil {
			if ctx.Err() != nil {
				return ns, nil, err
			}
			unread = append(unread, err.Error())
		}
	}
	after, err := s.leases(ctx)
	if err != nil {
		return ns, nil, err
	}
	ns.Leases = bothLeases(before, after)
	more, err := r.readNamed(ctx, &ns)
	if err != nil {
		return ns, nil, err
	}
	unread = append(unread, more...)
	for at, snapshots := range r.snapshots {
		if at.namespace == name {
			ns.Snapshots = slices.AppendSeq(ns.Snapshots, maps.Values(snapshots))
		}
	}
	slices.SortFunc(ns.Snapshots, func(a, b inventory.Snapshot) int {
		return cmp.Or(cmp.Compare(a.Snapshotter, b.Snapshotter), cmp.Compare(a.Key, b.Key))
	})
	return ns, unread, nil
}

// bothLeases merges two readings of the leases.
func bothLeases(before, after []inventory.Lease) []inventory.Lease {
	for _, l := range before {
		i := slices.IndexFunc(after, func(other inventory.Lease) bool { return other.ID == l.ID })
		if i < 0 {
			after = append(after, l)
			continue
		}
		for _, res := range l.Resources {
			if !slices.Contains(after[i].Resources, res) {
				after[i].Resources = append(after[i].Resources, res)
			}
		}
	}
	return after
}

// readSnapshots lists a snapshotter's snapshots, unless events keep the known
// ones up to date: containerd asks the snapshotter for each of them (CTD-6).
func (r *Reader) readSnapshots(ctx context.Context, at place) error {
	if r.snapshots[at] != nil && time.Since(r.listed[at]) < resyncAfter {
		return nil
	}
	delete(r.snapshots, at)
	listed := time.Now()
	list, err := r.store(at.namespace).snapshots(ctx, at.snapshotter)
	if err != nil {
		return err
	}
	r.snapshots[at], r.listed[at] = byKey(list), listed
	return nil
}

func byKey(list []inventory.Snapshot) map[string]inventory.Snapshot {
	snapshots := make(map[string]inventory.Snapshot, len(list))
	for _, s := range list {
		snapshots[s.Key] = s
	}
	return snapshots
}

// renew requests the snapshots in events again.
func (r *Reader) renew(ctx context.Context, at place, keys map[string]bool) error {
	snapshots := r.snapshots[at]
	if snapshots == nil {
		return nil // the next listing includes them
	}
	if len(keys) > 100 && len(keys) > len(snapshots)/2 {
		delete(r.snapshots, at) // listing is less work
		return nil
	}
	for key := range keys {
		s, ok, err := r.store(at.namespace).snapshot(ctx, at.snapshotter, key)
		if err != nil {
			return err
		}
		if !ok {
			delete(snapshots, key)
			continue
		}
		snapshots[key] = s
	}
	return nil
}

// readNamed requests snapshots that containers and leases name and that no event
// reported: there is none for a view.
func (r *Reader) readNamed(ctx context.Context, ns *inventory.Namespace) (unread []string, _ error) {
	missing := map[place]map[string]bool{}
	want := func(snapshotter, key string) {
		at := place{ns.Name, snapshotter}
		if snapshots := r.snapshots[at]; snapshots != nil {
			if _, ok := snapshots[key]; !ok {
				if missing[at] == nil {
					missing[at] = map[string]bool{}
				}
				missing[at][key] = true
			}
		}
	}
	for i := range ns.Containers {
		want(ns.Containers[i].Snapshotter, ns.Containers[i].SnapshotKey)
	}
	for i := range ns.Leases {
		for _, res := range ns.Leases[i].Resources {
			if snapshotter, ok := res.Snapshotter(); ok {
				want(snapshotter, res.ID)
			}
		}
	}
	for at, keys := range missing {
		if err := r.renew(ctx, at, keys); err != nil {
			if ctx.Err() != nil {
				return nil, err
			}
			unread = append(unread, err.Error())
		}
	}
	return unread, nil
}

// readDocuments reads the documents that are not known yet, level by level, and
// forgets those that no image refers to any more.
func (r *Reader) readDocuments(ctx context.Context, c *inventory.Contents) error {
	namespaces := c.Namespaces
	type wanted struct {
		digest string
		kind   documentKind
	}
	// A blob is the same in each namespace, but not each image's namespace has it.
	type place struct {
		namespace string
		sizeBytes int64
	}
	blobs := map[string]place{}
	wants := map[wanted]bool{}
	for i := range namespaces {
		for j := range namespaces[i].Blobs {
			blobs[namespaces[i].Blobs[j].Digest] = place{namespaces[i].Name, namespaces[i].Blobs[j].SizeBytes}
		}
		for j := range namespaces[i].Images {
			wants[wanted{namespaces[i].Images[j].Target, manifestOrIndex}] = true
		}
	}
	keep := map[string]inventory.Document{}
	for range maxLevels {
		var mu sync.Mutex
		next := map[wanted]bool{}
		g, ctx := errgroup.WithContext(ctx)
		g.SetLimit(readsAtOnce)
		for w := range wants {
			at, there := blobs[w.digest]
			if !there || at.sizeBytes > maxDocumentBytes {
				continue
			}
			document, ok := r.documents[w.digest]
			g.Go(func() error {
				if !ok {
					content, there, err := r.store(at.namespace).readBlobBelow(ctx, c.ContentRoot, w.digest)
					if err != nil || !there {
						return err
					}
					if document, err = parseDocument(content, w.kind, r.platform); err != nil {
						return nil // the image can't be resolved, not even by containerd
					}
				}
				mu.Lock()
				defer mu.Unlock()
				keep[w.digest] = document
				if document.Config != "" {
					next[wanted{document.Config, configuration}] = true
				} else if len(document.Manifests) > 0 {
					next[wanted{document.Manifests[0], manifestOrIndex}] = true
				}
				return nil
			})
		}
		if err := g.Wait(); err != nil {
			return fmt.Errorf("read the images' documents: %w", err)
		}
		wants = next
	}
	r.documents = keep
	return nil
}
