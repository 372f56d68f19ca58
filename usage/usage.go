// Package usage has the type for what something uses of a filesystem: a writable layer, a volume,
// all images. It imports nothing else of this module.
//
// A measurement is an index.Figure (fsstats/index), with its method and duration. A Usage is what
// the rest of cleave needs of it.
package usage

import "time"

// Usage is what something uses of a filesystem. A nil *Usage is unknown, which is not zero.
type Usage struct {
	// Device identifies the filesystem. It is empty for a sum over several, and where the context
	// says which one it is.
	Device string `json:"device"`
	// Bytes are allocated blocks, Inodes files, folders and everything else that has an inode. An
	// inode with several names counts once.
	Bytes  uint64 `json:"bytes"`
	Inodes uint64 `json:"inodes"`
	// At is when it was measured; for a sum, when the latest part was.
	At time.Time `json:"at"`
}
