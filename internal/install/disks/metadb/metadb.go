// Package metadb changes containerd's main database while containerd is stopped. Its API can't do these things before it
// has loaded the records, and by then the kubelet acts on them.
//
// The layout is that of containerd's core/metadata/buckets.go. A database of a newer version is refused.
package metadb

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	bolt "go.etcd.io/bbolt"

	"github.com/cleave-cri/cleave/snapshot/inventory"
	"github.com/cleave-cri/cleave/snapshot/split/boltfile"
)

// newestVersion is that of containerd 1.7 to 2.4.
const newestVersion = 4

// DB is a database during a transaction.
type DB struct{ top *bolt.Bucket }

// Update changes a database in one transaction. It does nothing if containerd has not written one yet.
func Update(path string, change func(DB) error) error { return open(path, false, change) }

// View is [Update] for reading.
func View(path string, read func(DB) error) error { return open(path, true, read) }

// Check returns [boltfile.ErrDamaged] if containerd could not use a database. It accepts any version.
func Check(path string) error {
	if unwritten(path) {
		return nil
	}
	return boltfile.Verify(path)
}

func unwritten(path string) bool {
	info, err := os.Stat(path)
	return errors.Is(err, fs.ErrNotExist) || err == nil && info.Size() == 0
}

func open(path string, readOnly bool, use func(DB) error) (err error) {
	if unwritten(path) {
		return nil
	}
	defer func() {
		if err != nil {
			err = fmt.Errorf("containerd's database %s: %w", path, err)
		}
	}()
	if err := boltfile.Verify(path); err != nil {
		return err
	}
	db, err := bolt.Open(path, 0, &bolt.Options{ReadOnly: readOnly, Timeout: 5 * time.Second})
	if err != nil {
		return err
	}
	run := db.Update
	if readOnly {
		run = db.View
	}
	return errors.Join(run(func(tx *bolt.Tx) error {
		top := tx.Bucket([]byte("v1"))
		if top == nil {
			return nil
		}
		if version, _ := binary.Varint(top.Get([]byte("version"))); version > newestVersion {
			return fmt.Errorf("it has version %d, and this cleave knows up to %d: upgrade cleave", version, newestVersion)
		}
		return use(DB{top})
	}), db.Close())
}

// at is the bucket at a path below b; nil if there is none.
func at(b *bolt.Bucket, path ...string) *bolt.Bucket {
	for _, name := range path {
		if b == nil {
			break
		}
		b = b.Bucket([]byte(name))
	}
	return b
}

// names lists the buckets in b, which may be nil.
func names(b *bolt.Bucket) (out []string) {
	if b == nil {
		return nil
	}
	c := b.Cursor()
	for name, value := c.First(); name != nil; name, value = c.Next() {
		if value == nil && b.Bucket(name) != nil {
			out = append(out, string(name))
		}
	}
	return out
}

// drop deletes a bucket in b, if there is one.
func drop(b *bolt.Bucket, name string) error {
	if at(b, name) == nil {
		return nil
	}
	return b.DeleteBucket([]byte(name))
}

func text(b *bolt.Bucket, key string) string { return string(b.Get([]byte(key))) }

// SnapshotKeys lists a snapshotter's own keys of the snapshots that containerd has records of.
func (d DB) SnapshotKeys(snapshotter string) (keys []string) {
	for _, namespace := range names(d.top) {
		all := at(d.top, namespace, "snapshots", snapshotter)
		for _, key := range names(all) {
			keys = append(keys, text(at(all, key), "name"))
		}
	}
	return keys
}

// IDs lists the containers and sandboxes of all namespaces.
func (d DB) IDs() (ids []string) {
	for _, namespace := range names(d.top) {
		ids = slices.Concat(ids, names(at(d.top, namespace, "containers")), names(at(d.top, namespace, "sandboxes")))
	}
	return ids
}

// ForgetContainers removes a namespace's containers on a snapshotter, with their sandboxes; an empty name stands for any
// snapshotter. containerd deletes their snapshots and folders when it starts.
func (d DB) ForgetContainers(namespace, snapshotter string) (err error) {
	in := at(d.top, namespace)
	var ids []string
	for _, id := range names(at(in, "containers")) {
		if snapshotter == "" || text(at(in, "containers", id), "snapshotter") == snapshotter {
			ids = append(ids, id)
		}
	}
	if snapshotter == "" {
		ids = append(ids, names(at(in, "sandboxes"))...)
	}
	for _, id := range ids {
		for _, kind := range []string{"containers", "sandboxes", "leases"} { // a sandbox has one of each, with its ID
			err = errors.Join(err, drop(at(in, kind), id))
		}
	}
	return err
}

// KeepSnapshots removes the records of a snapshotter's snapshots that it does not have. exists gets the snapshotter's own key.
// containerd unpacks such layers again when a container needs them.
func (d DB) KeepSnapshots(snapshotter string, exists func(name string) bool) (err error) {
	for _, namespace := range names(d.top) {
		all := at(d.top, namespace, "snapshots", snapshotter)
		for _, key := range names(all) {
			b := at(all, key)
			if exists(text(b, "name")) {
				continue
			}
			if siblings := at(all, text(b, "parent"), "children"); siblings != nil {
				err = errors.Join(err, siblings.Delete([]byte(key)))
			}
			err = errors.Join(err, drop(all, key))
		}
	}
	return err
}

// CopyLayers gives a second snapshotter the records of those layers that it has got from the first, and makes their images
// keep them. moved has the second one's own key of each layer, by chain ID, and also has all their parents.
func (d DB) CopyLayers(namespace, from, to string, moved map[string]string) error {
	return d.copyLayers(d, namespace, from, to, moved)
}

// MergeLayers is [DB.CopyLayers] for the snapshotter that [DB.Merge] has left out.
func (d DB) MergeLayers(other, namespace, snapshotter string, moved map[string]string) error {
	return open(other, true, func(o DB) error { return d.copyLayers(o, namespace, snapshotter, snapshotter, moved) })
}

func (d DB) copyLayers(o DB, namespace, from, to string, moved map[string]string) error {
	source := at(o.top, namespace, "snapshots", from)
	if source == nil {
		return nil
	}
	target, err := at(d.top, namespace, "snapshots").CreateBucketIfNotExists([]byte(to))
	if err != nil {
		return err
	}
	added := slices.DeleteFunc(names(source), func(chain string) bool { return moved[chain] == "" || at(target, chain) != nil })
	for _, chain := range added {
		b, err := target.CreateBucket([]byte(chain))
		if err != nil {
			return err
		}
		if err := errors.Join(merge(b, at(source, chain), nil, nil), drop(b, "children"), b.Put([]byte("name"), []byte(moved[chain]))); err != nil {
			return err
		}
	}
	for _, chain := range added {
		if parent := at(target, text(at(target, chain), "parent")); parent != nil {
			children, err := parent.CreateBucketIfNotExists([]byte("children"))
			if err != nil {
				return err
			}
			if err := children.Put([]byte(chain), nil); err != nil {
				return err
			}
		}
	}
	blobs := at(d.top, namespace, "content", "blob")
	for _, digest := range names(blobs) {
		if labels := at(blobs, digest, "labels"); labels != nil && at(target, text(labels, inventory.SnapshotLabel+from)) != nil {
			err = errors.Join(err, labels.Put([]byte(inventory.SnapshotLabel+to), []byte(text(labels, inventory.SnapshotLabel+from))))
		}
	}
	return errors.Join(err, target.SetSequence(max(source.Sequence(), target.Sequence())))
}

// Merge adds all records of another database, except for the snapshots of one snapshotter. Where both have a value, the
// other's is taken.
func (d DB) Merge(other, except string) error {
	return open(other, true, func(o DB) error {
		return merge(d.top, o.top, nil, func(path []string) bool { return len(path) == 3 && path[1] == "snapshots" && path[2] == except })
	})
}

// merge copies a bucket at a path into another one, without the buckets that skip names.
func merge(to, from *bolt.Bucket, path []string, skip func(path []string) bool) error {
	if err := to.SetSequence(max(to.Sequence(), from.Sequence())); err != nil {
		return err
	}
	return from.ForEach(func(key, value []byte) error {
		inner := from.Bucket(key)
		if inner == nil {
			return to.Put(bytes.Clone(key), bytes.Clone(value))
		}
		below := append(slices.Clip(path), string(key))
		if skip != nil && skip(below) {
			return nil
		}
		b, err := to.CreateBucketIfNotExists(bytes.Clone(key))
		if err != nil {
			return err
		}
		return merge(b, inner, below, skip)
	})
}
