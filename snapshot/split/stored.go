package split

import (
	"path/filepath"

	"github.com/containerd/containerd/v2/core/snapshots"
	bolt "go.etcd.io/bbolt"
)

// Stored reads a snapshot's record from a copy of the database, whether or not a snapshotter runs. It returns the
// folder with its files, and its usage, which is nil unless it is committed and measured. Only the roots have to be set.
func (o Options) Stored(tx *bolt.Tx, id string) (files string, usage *snapshots.Usage, _ error) {
	b, err := own(tx)
	if err != nil {
		return "", nil, err
	}
	rec, err := mustRecord(b, id)
	if err != nil {
		return "", nil, err
	}
	if rec.Figure != nil {
		usage = new(rec.Figure.usage())
	}
	return filepath.Join(o.root(rec.Root), idDir(id), upperName), usage, nil
}
