package snapshot

import (
	"context"
	"os"
	"path/filepath"
	"syscall"
)

// Blockfile is the snapshotter that keeps each snapshot in a file with a filesystem: a copy of its
// parent's, or of the file "scratch" in its root. It reports only by how much a file is longer than
// its parent's, which is 0 (containerd, plugins/snapshots/blockfile).
const Blockfile = "blockfile"

// extMagic identifies ext2, ext3 and ext4 (statfs(2)). There a copy shares no blocks with its
// original, and has no holes.
const extMagic = 0xef53

// blockfileBytes is what each snapshot of blockfile takes; false if that is unknown.
func (s *Store) blockfileBytes(ctx context.Context) (bytes int64, known bool, _ error) {
	snapshotters, _, err := s.plugins(ctx)
	for _, sn := range snapshotters {
		var fs syscall.Statfs_t
		if sn.Name != Blockfile || syscall.Statfs(filepath.Join(sn.Root, "snapshots"), &fs) != nil || fs.Type != extMagic {
			continue
		}
		if scratch, err := os.Stat(filepath.Join(sn.Root, "scratch")); err == nil {
			return scratch.Size(), true, nil
		}
	}
	return 0, false, err
}
