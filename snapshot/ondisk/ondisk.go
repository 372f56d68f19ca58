// Package ondisk reads containerd's containers and snapshots from its database files. That works while
// containerd is down or hangs, and takes one read where its API takes a call for each layer. It takes
// no lock and changes no content. Only internal/node, internal/install/disks and reclaim may import it.
//
// The layout of the files is that of containerd's core/metadata/buckets.go and
// core/snapshots/storage/bolt.go.
package ondisk

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"
	"time"

	bolt "go.etcd.io/bbolt"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// Database is the path of containerd's main database below its root.
const Database = "io.containerd.metadata.v1.bolt/meta.db"

// Store is what the files had at one moment.
type Store struct {
	// Inventory has the layers of which the snapshotter's database was found. Its Unread names the other
	// snapshotters.
	snapshot.Inventory
	// Containers are those of one namespace, including sandboxes, by ID.
	Containers map[string]Container
	// Root is containerd's root folder.
	Root string
	// Stranded is the usage of image layers that containerd has deleted and [Overlay] still has. If that can't write its
	// database, containerd only logs it, and tries again when the next snapshot is removed (core/metadata/db.go).
	Stranded inventory.Figure

	layers map[layerKey]Layer
	// records are the snapshots in the main database, by snapshotter.
	records map[string][]record
	owners  map[layerKey]*inventory.Container
}

type layerKey struct{ namespace, snapshotter, key string }

// Container is a container or a pod's sandbox, running or not.
type Container struct {
	inventory.Container
	CreatedAt time.Time
	// Spec is its OCI specification, in JSON.
	Spec []byte

	// metadata is the CRI's, in JSON.
	metadata []byte
}

// Layer is what a snapshotter knows of a snapshot.
type Layer struct {
	// Folders are empty unless the snapshotter is known to keep files in folders.
	Folders snapshot.Folders
	// Usage is set for a committed layer.
	Usage inventory.Figure
	// Unmeasured is the folder of a committed layer whose usage is not on record yet.
	Unmeasured string
}

// Layer finds a layer of the inventory.
func (s *Store) Layer(l snapshot.Layer) (found Layer, ok bool) {
	found, ok = s.layers[layerKey{l.Namespace, l.Snapshotter, l.Key}]
	return found, ok
}

// SnapshotterRoot is the folder of one of containerd's own snapshotters, unless its configuration names another.
func SnapshotterRoot(root, name string) string {
	return filepath.Join(root, "io.containerd.snapshotter.v1."+name)
}

// Read reads the store in containerd's root folder. roots are the folders of those snapshotters that have
// none at [SnapshotterRoot], as far as they are known.
func Read(root, namespace string, roots func(Container) string) (*Store, error) {
	s := &Store{Root: root, Containers: map[string]Container{}, layers: map[layerKey]Layer{}}
	s.ContentRoot = filepath.Join(root, "io.containerd.content.v1.content")
	s.records, s.owners = map[string][]record{}, map[layerKey]*inventory.Container{}
	err := view(filepath.Join(root, Database), func(top *bolt.Bucket) error {
		eachBucket(top, func(name string, in *bolt.Bucket) {
			if name == namespace {
				eachBucket(in.Bucket([]byte("containers")), func(id string, b *bolt.Bucket) { s.Containers[id] = containerOf(id, b) })
				name = ""
			}
			eachBucket(in.Bucket([]byte("snapshots")), func(snapshotter string, all *bolt.Bucket) {
				eachBucket(all, func(key string, b *bolt.Bucket) {
					s.records[snapshotter] = append(s.records[snapshotter], record{layerKey{name, snapshotter, key}, text(b, "name"), createdAt(b)})
				})
			})
		})
		return nil
	})
	if err != nil {
		return nil, err
	}
	for _, c := range s.Containers {
		s.owners[layerKey{"", c.Snapshotter, c.SnapshotKey}] = &c.Container
	}
	for name := range s.records {
		at := SnapshotterRoot(root, name)
		err := s.addAt(at, name)
		if errors.Is(err, fs.ErrNotExist) {
			if at = s.rootOf(name, roots); at != "" {
				err = s.addAt(at, name)
			}
		}
		if err != nil {
			s.Unread = append(s.Unread, name)
		} else {
			s.Snapshotters = append(s.Snapshotters, snapshot.Snapshotter{Name: name, Root: at})
		}
	}
	return s, nil
}

// rootOf is a snapshotter's folder by any of its containers; empty if none tells.
func (s *Store) rootOf(snapshotter string, roots func(Container) string) string {
	for _, c := range s.Containers {
		if c.Snapshotter == snapshotter && roots(c) != "" {
			return roots(c)
		}
	}
	return ""
}

// record is a snapshot in the main database.
type record struct {
	layerKey
	// name is its key in the snapshotter's database.
	name      string
	createdAt time.Time
}

// describeFunc returns the folder with the files of a snapshot in a snapshotter's database, and what is known of it if it is committed.
type describeFunc func(*bolt.Bucket) (files string, committed Layer, _ error)

// addAt adds the snapshots of a snapshotter that is laid out like containerd's own.
func (s *Store) addAt(root, snapshotter string) error {
	return s.add(filepath.Join(root, "metadata.db"), snapshotter, func(b *bolt.Bucket) (_ string, committed Layer, _ error) {
		committed.Usage.Bytes, _ = binary.Varint(b.Get([]byte("size")))
		committed.Usage.Inodes, _ = binary.Varint(b.Get([]byte("inodes")))
		return folderOf(root, snapshotter, b), committed, nil
	})
}

// add adds the snapshots that a snapshotter's database has, too.
func (s *Store) add(database, snapshotter string, describe describeFunc) error {
	kinds := map[string]inventory.Kind{"\x01": inventory.View, "\x02": inventory.Active, "\x03": inventory.Committed}
	return view(database, func(top *bolt.Bucket) error {
		all := top.Bucket([]byte("snapshots"))
		if all == nil {
			return nil
		}
		if filepath.Dir(database) == SnapshotterRoot(s.Root, Overlay) {
			s.Stranded = stranded(all, s.records[snapshotter])
		}
		for _, r := range s.records[snapshotter] {
			b := all.Bucket([]byte(r.name))
			if b == nil {
				continue // it was removed between the two reads
			}
			sn := inventory.Snapshot{Snapshotter: r.snapshotter, Key: r.key, Kind: kinds[text(b, "kind")], CreatedAt: r.createdAt}
			var found Layer
			var err error
			switch sn.Kind {
			case inventory.Committed:
				_, found, err = describe(b)
			case inventory.Active:
				found.Folders.Upper, _, err = describe(b)
				if parent := all.Bucket([]byte(text(b, "parent"))); err == nil && parent != nil {
					found.Folders.Lower, _, err = describe(parent)
				}
			case inventory.View:
			}
			if err != nil {
				return err
			}
			l := snapshot.LayerOf(&sn, s.owners[r.layerKey])
			l.Namespace = r.namespace
			s.Layers, s.layers[r.layerKey] = append(s.Layers, l), found
		}
		return nil
	})
}

// idOf is the number of a snapshot in a snapshotter's database, which names its folder.
func idOf(b *bolt.Bucket) string {
	id, _ := binary.Uvarint(b.Get([]byte("id")))
	return strconv.FormatUint(id, 10)
}

// folderOf is the folder with a snapshot's files; empty if they are in an image file or a device.
func folderOf(root, snapshotter string, b *bolt.Bucket) string {
	if snapshotter == snapshot.Blockfile || snapshotter == snapshot.ThinPool || snapshotter == "btrfs" || snapshotter == "zfs" {
		return ""
	}
	folder := filepath.Join(root, "snapshots", idOf(b))
	if snapshotter == "native" {
		return folder
	}
	return filepath.Join(folder, "fs")
}

func containerOf(id string, b *bolt.Bucket) Container {
	c := Container{CreatedAt: createdAt(b), Container: inventory.Container{
		ID: id, Image: text(b, "image"), Snapshotter: text(b, "snapshotter"), SnapshotKey: text(b, "snapshotKey"), Labels: map[string]string{},
	}}
	if labels := b.Bucket([]byte("labels")); labels != nil {
		cursor := labels.Cursor()
		for k, v := cursor.First(); k != nil; k, v = cursor.Next() {
			c.Labels[string(k)] = string(v)
		}
	}
	c.Spec = anyValue(b, "spec")
	if extensions := b.Bucket([]byte("extensions")); extensions != nil {
		c.metadata = anyValue(extensions, "io.cri-containerd.container.metadata")
	}
	return c
}

// anyValue is the content of a protobuf Any; nil if there is none.
func anyValue(b *bolt.Bucket, key string) []byte {
	var value anypb.Any
	if proto.Unmarshal(b.Get([]byte(key)), &value) != nil {
		return nil
	}
	return value.GetValue()
}

func text(b *bolt.Bucket, key string) string { return string(b.Get([]byte(key))) }

// createdAt is zero if the bucket has no such time.
func createdAt(b *bolt.Bucket) (t time.Time) {
	if t.UnmarshalBinary(b.Get([]byte("createdat"))) != nil {
		return time.Time{}
	}
	return t.UTC()
}

// eachBucket visits the buckets in b, which may be nil.
func eachBucket(b *bolt.Bucket, do func(name string, b *bolt.Bucket)) {
	if b == nil {
		return
	}
	cursor := b.Cursor()
	for k, _ := cursor.First(); k != nil; k, _ = cursor.Next() {
		if inner := b.Bucket(k); inner != nil {
			do(string(k), inner)
		}
	}
}

// errVersion says that a database has another layout than the known one.
var errVersion = errors.New("it has no bucket v1")

// view calls read with the top bucket of a copy of a database.
func view(path string, read func(top *bolt.Bucket) error) error {
	err := viewCopy(path, func(tx *bolt.Tx) error {
		top := tx.Bucket([]byte("v1"))
		if top == nil {
			return errVersion
		}
		return read(top)
	})
	if err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	return nil
}
