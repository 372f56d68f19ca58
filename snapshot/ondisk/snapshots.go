package ondisk

import (
	"encoding/binary"
	"errors"
	"io/fs"
	"os"

	bolt "go.etcd.io/bbolt"
)

// Snapshot is a record in the database of a snapshotter that uses containerd's storage package.
type Snapshot struct {
	// ID names its folder. Parent is the key of the snapshot below it.
	ID, Parent string
	Committed  bool
	// Bytes and Inodes are the usage of a committed one, if its snapshotter stores that there.
	Bytes, Inodes int64
}

// Snapshots reads a snapshotter's database, and returns its records by key. A missing database has none.
func Snapshots(database string) (map[string]Snapshot, error) {
	all := map[string]Snapshot{}
	if info, err := os.Stat(database); errors.Is(err, fs.ErrNotExist) || err == nil && info.Size() == 0 {
		return all, nil
	}
	err := view(database, func(top *bolt.Bucket) error {
		eachBucket(top.Bucket([]byte("snapshots")), func(key string, b *bolt.Bucket) {
			s := Snapshot{ID: idOf(b), Parent: text(b, "parent"), Committed: text(b, "kind") == "\x03"}
			s.Bytes, _ = binary.Varint(b.Get([]byte("size")))
			s.Inodes, _ = binary.Varint(b.Get([]byte("inodes")))
			all[key] = s
		})
		return nil
	})
	if errors.Is(err, errVersion) { // that bucket comes with the first snapshot
		return all, nil
	}
	return all, err
}
