package ondisk

import (
	"path/filepath"
	"slices"

	bolt "go.etcd.io/bbolt"

	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
	"github.com/cleave-cri/cleave/snapshot/split"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
)

// ReadSplit adds the layers of the split snapshotter with this database and these roots, which containerd's files
// don't name. If that fails it stays among the unread ones.
func (s *Store) ReadSplit(o split.Options) {
	at := slices.Index(s.Unread, ctdconfig.Snapshotter)
	if at < 0 {
		return
	}
	err := s.add(o.Database, ctdconfig.Snapshotter, func(b *bolt.Bucket) (string, Layer, error) {
		files, usage, err := o.Stored(b.Tx(), idOf(b))
		if usage == nil {
			return files, Layer{Unmeasured: filepath.Dir(files)}, err
		}
		return files, Layer{Usage: inventory.Figure{Bytes: usage.Size, Inodes: usage.Inodes}}, nil
	})
	if err == nil {
		s.Unread = slices.Delete(s.Unread, at, at+1)
		s.Snapshotters = append(s.Snapshotters, snapshot.Snapshotter{Name: ctdconfig.Snapshotter, Root: filepath.Clean(o.ImageRoot)})
	}
}
