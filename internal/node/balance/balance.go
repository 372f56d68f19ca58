// Package balance reconciles what df calls used with the usage that has an owner, by measuring the rest. It changes
// nothing on any disk.
package balance

import (
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/fix"
)

// Balance divides the used space of a filesystem. Always
//
//	Used = Owned + Files + Hidden + Snapshot + Overwritten + Metadata - Shared + Unexplained
//
// Only UnexplainedBytes is a remainder. A part that was not measured is 0, and its bytes are unexplained.
type Balance struct {
	UsedBytes  int64 `json:"usedBytes"`
	OwnedBytes int64 `json:"ownedBytes"`
	// FilesBytes is in visible files without an owner.
	FilesBytes int64 `json:"filesBytes"`
	// HiddenBytes lies beneath mount points. Hidden lists the largest of them, in descending order.
	HiddenBytes int64    `json:"hiddenBytes"`
	Hidden      []Hidden `json:"hidden,omitempty"`
	// SnapshotBytes is held only by snapshots and unmounted subvolumes of btrfs. Snapshots has their paths from the
	// top-level subvolume, ordered by how much of it they refer to.
	SnapshotBytes int64    `json:"snapshotBytes"`
	Snapshots     []string `json:"snapshots,omitempty"`
	// OverwrittenBytes is old data that btrfs keeps because a file still uses another part of its extent.
	OverwrittenBytes int64 `json:"overwrittenBytes"`
	// MetadataBytes is what the filesystem uses or sets aside for itself, as far as df counts that as used.
	MetadataBytes int64 `json:"metadataBytes"`
	// SharedBytes is counted for files but takes no space, because their extents are shared or compressed.
	SharedBytes int64 `json:"sharedBytes"`
	// UnexplainedBytes is negative if more is counted than is used.
	UnexplainedBytes int64 `json:"unexplainedBytes"`

	// Spare is the room on its disk that the filesystem does not cover; nil if there is little or none.
	Spare *Spare `json:"spare,omitempty"`

	// MeasuredAt is when the measurement began. UsedBytes and OwnedBytes may be newer.
	MeasuredAt time.Time `json:"measuredAt"`
	// Partial says that the measurement has not ended, or is out of date.
	Partial bool `json:"partial,omitempty"`
	// Problems say what could not be measured.
	Problems []string `json:"problems,omitempty"`
}

// Hidden is a folder that another mount covers.
type Hidden struct {
	Mountpoint string `json:"mountpoint"`
	// Parent is the mount point of the mount that has the folder.
	Parent string `json:"parent"`
	Bytes  int64  `json:"bytes"`
	Inodes int64  `json:"inodes"`
}

// Spare is room on a disk outside of a filesystem.
type Spare struct {
	// Device has the filesystem, and is on Disk. Partition is its number there; 0 if it is no partition.
	Device    string `json:"device"`
	Disk      string `json:"disk"`
	Partition int    `json:"partition,omitempty"`
	// InDeviceBytes is by how much the device is larger than the filesystem.
	InDeviceBytes int64 `json:"inDeviceBytes,omitempty"`
	// AfterBytes is the unallocated space that follows the partition.
	AfterBytes int64 `json:"afterBytes,omitempty"`
	// ElsewhereBytes is other space that no partition or active logical volume has.
	ElsewhereBytes int64 `json:"elsewhereBytes,omitempty"`
	// DeviceID is the number of the device in a btrfs.
	DeviceID uint64 `json:"deviceID,omitempty"`
	// Volume is set if Device is a logical volume. ElsewhereBytes has none of the space that it lists.
	Volume *fix.LogicalVolume `json:"logicalVolume,omitempty"`
}

// With returns the balance for these figures of df and of the owners.
func (b Balance) With(usedBytes, ownedBytes int64) Balance {
	b.UsedBytes, b.OwnedBytes = usedBytes, ownedBytes
	b.UnexplainedBytes = usedBytes - ownedBytes - b.FilesBytes - b.HiddenBytes - b.SnapshotBytes - b.OverwrittenBytes - b.MetadataBytes + b.SharedBytes
	return b
}
