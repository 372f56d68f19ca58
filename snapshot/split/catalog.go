package split

import (
	"context"
	"sync"

	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/containerd/v2/core/snapshots/storage"
	"github.com/containerd/errdefs"
	bolt "go.etcd.io/bbolt"

	"github.com/cleave-cri/cleave/snapshot/split/fence"
)

// cachedLabelBytes is the size up to which a snapshot's labels are cached. Pods and images can set far larger ones.
const cachedLabelBytes = 4 << 10

// catalog caches the database's snapshots: containerd asks about each of them every 10 s (CTD-6). Mounts, lists for
// containerd and all that is written or deleted go by the database itself.
type catalog struct {
	db *database

	// mu is held while the database is read, so that no entry from before a write is stored after its invalidate.
	mu sync.Mutex
	// layers are the committed snapshots that were asked for, and active all others, by key; guarded by mu.
	layers, active map[string]entry
	// written are the keys that may be missing in active; nil until all snapshots were listed. Guarded by mu.
	written map[string]bool
}

// entry is a snapshot in the catalog. Its labels must not be changed.
type entry struct {
	id   string
	root fence.Role
	info snapshots.Info
	// unlabelled says that the labels were too large, and are left out.
	unlabelled bool
}

func newCatalog(db *database) *catalog {
	return &catalog{db: db, layers: map[string]entry{}, active: map[string]entry{}}
}

// invalidate is called after each attempt to write snapshots: a commit that has failed may be in the database, too.
func (c *catalog) invalidate(keys ...string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, key := range keys {
		delete(c.layers, key)
		delete(c.active, key)
		if c.written != nil {
			c.written[key] = true
		}
	}
}

func (c *catalog) get(ctx context.Context, key string) (entry, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.getLocked(ctx, key)
}

func (c *catalog) getLocked(ctx context.Context, key string) (e entry, err error) {
	for _, cached := range []map[string]entry{c.layers, c.active} {
		if e, ok := cached[key]; ok {
			return e, nil
		}
	}
	err = c.db.read(ctx, func(ctx context.Context, b *bolt.Bucket) error {
		id, info, _, err := storage.GetInfo(ctx, key)
		if err != nil {
			return err
		}
		rec, err := mustRecord(b, id)
		if err == nil {
			e = c.putLocked(id, info, rec)
		}
		return err
	})
	return e, err
}

func (c *catalog) putLocked(id string, info snapshots.Info, rec record) entry {
	e, size := entry{id: id, root: rec.Root, info: info}, 0
	for name, value := range info.Labels {
		size += len(name) + len(value)
	}
	if size > cachedLabelBytes {
		e.info.Labels, e.unlabelled = nil, true
	}
	if info.Kind == snapshots.KindCommitted {
		c.layers[info.Name] = e
	} else {
		c.active[info.Name] = e
	}
	return e
}

// eachActive visits the snapshots that are not committed. After the first time it reads only those that were written.
func (c *catalog) eachActive(ctx context.Context, visit func(entry)) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.written == nil {
		if err := c.db.eachSnapshot(ctx, func(id string, info snapshots.Info, rec record) error {
			c.putLocked(id, info, rec)
			return nil
		}); err != nil {
			return err
		}
		c.written = map[string]bool{}
	}
	for key := range c.written {
		if _, err := c.getLocked(ctx, key); err != nil && !errdefs.IsNotFound(err) {
			return err
		}
		delete(c.written, key)
	}
	for _, e := range c.active {
		visit(e)
	}
	return nil
}
