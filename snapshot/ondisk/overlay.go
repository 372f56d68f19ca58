package ondisk

import (
	"encoding/binary"
	"path/filepath"

	bolt "go.etcd.io/bbolt"

	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// Overlay is the name of containerd's default snapshotter.
const Overlay = "overlayfs"

// Upper is the folder of a container's writable layer; empty unless that is one of [Overlay]. Callers delete
// files there, and on the roots of the split snapshotter only its fence can say whether that is safe.
func (s *Store) Upper(id string) string {
	c := s.Containers[id]
	if c.Snapshotter != Overlay {
		return ""
	}
	return s.layers[layerKey{"", Overlay, c.SnapshotKey}].Folders.Upper
}

// stranded adds up the image layers in a snapshotter's database that have no record in the main one.
func stranded(all *bolt.Bucket, records []record) (sum inventory.Figure) {
	known := make(map[string]bool, len(records))
	for _, r := range records {
		known[r.name] = true
	}
	eachBucket(all, func(name string, b *bolt.Bucket) {
		if !known[name] { // only a committed layer has these keys
			bytes, _ := binary.Varint(b.Get([]byte("size")))
			inodes, _ := binary.Varint(b.Get([]byte("inodes")))
			sum.Bytes, sum.Inodes = sum.Bytes+bytes, sum.Inodes+inodes
		}
	})
	return sum
}

// Databases are the files that containerd has to write in order to delete something.
func (s *Store) Databases() []string {
	return []string{filepath.Join(s.Root, Database), filepath.Join(SnapshotterRoot(s.Root, Overlay), "metadata.db")}
}
