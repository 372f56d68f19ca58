package blocks

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"io/fs"
	"math"
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/cleave-cri/cleave/fsstats/pace"
)

// Requests of linux/btrfs.h, and the trees, item types and flags of linux/btrfs_tree.h.
const (
	btrfsSearch, btrfsLookUp, btrfsSpaceInfo, btrfsDeviceInfo, btrfsInfo = 0xd0009411, 0xd0009412, 0xc0109414, 0xd000941e, 0x8400941f

	rootTree, topLevel                = 1, 5
	extentItem, rootItem, backrefItem = 108, 132, 144

	dataGroup, globalReserve           = 1 << 0, 1 << 49
	twoCopies, threeCopies, fourCopies = 1<<4 | 1<<5 | 1<<6, 1 << 9, 1 << 10
)

// btrfsMetadata counts as statfs does: all copies of metadata, divided by the number of copies of data, and the global reserve
// (fs/btrfs/super.c: btrfs_statfs).
func (f Filesystem) btrfsMetadata() (int64, error) {
	var q struct {
		slots, count int64
		spaces       [64]struct{ flags, total, used int64 }
	}
	q.slots = int64(len(q.spaces))
	if err := ioctl(f.dir, "BTRFS_IOC_SPACE_INFO", btrfsSpaceInfo, &q); err != nil {
		return 0, err
	}
	metadata, reserve, dataCopies := int64(0), int64(0), int64(1)
	for _, s := range q.spaces[:q.count] {
		switch {
		case s.flags&globalReserve != 0:
			reserve = s.total
		case s.flags&dataGroup != 0:
			dataCopies = copies(s.flags)
		default:
			metadata += s.used * copies(s.flags)
		}
	}
	return metadata/dataCopies + reserve, nil
}

func copies(flags int64) int64 {
	switch {
	case flags&twoCopies != 0:
		return 2
	case flags&threeCopies != 0:
		return 3
	case flags&fourCopies != 0:
		return 4
	}
	return 1
}

// BtrfsDevice is the only device of a btrfs.
type BtrfsDevice struct {
	// ID is its number in the filesystem, and UUID is the filesystem's.
	ID        uint64
	UUID      string
	sizeBytes int64
}

// BtrfsDevice returns [errors.ErrUnsupported] if there are several devices.
func (f Filesystem) BtrfsDevice() (BtrfsDevice, error) {
	var info struct {
		lastID, devices uint64
		uuid            [16]byte
		_               [992]byte
	}
	if err := ioctl(f.dir, "BTRFS_IOC_FS_INFO", btrfsInfo, &info); err != nil {
		return BtrfsDevice{}, err
	}
	if info.devices != 1 {
		return BtrfsDevice{}, errors.ErrUnsupported
	}
	device := struct {
		id    uint64
		_     [24]byte
		bytes int64
		_     [4056]byte
	}{id: info.lastID}
	err := ioctl(f.dir, "BTRFS_IOC_DEV_INFO", btrfsDeviceInfo, &device)
	u := info.uuid
	return BtrfsDevice{device.id, fmt.Sprintf("%x-%x-%x-%x-%x", u[:4], u[4:6], u[6:8], u[8:10], u[10:]), device.bytes}, err
}

// item is an item of a btrfs tree. Its data is as on the disk, in little endian.
type item struct {
	object, offset uint64
	kind           uint32
	data           []byte
}

func (i item) number(at int) uint64 { return binary.LittleEndian.Uint64(i.data[at:]) }

// eachItem lists all items of a tree in order. Each request counts as one entry of a walk.
func (f Filesystem) eachItem(ctx context.Context, tree uint64, budget *pace.Worker, do func(item)) error {
	const headerBytes = 32
	q := struct {
		tree, object, lastObject, offset, lastOffset, _, lastTransaction uint64
		kind, lastKind, count                                            uint32
		_                                                                [36]byte
		found                                                            [3992]byte
	}{tree: tree, lastObject: math.MaxUint64, lastOffset: math.MaxUint64, lastTransaction: math.MaxUint64, lastKind: math.MaxUint8}
	for {
		q.count = math.MaxInt32
		if err := ioctl(f.dir, "BTRFS_IOC_TREE_SEARCH", btrfsSearch, &q); err != nil || q.count == 0 {
			return err
		}
		rest, order := q.found[:], binary.NativeEndian
		for range q.count {
			end := headerBytes + order.Uint32(rest[28:])
			q.object, q.offset, q.kind = order.Uint64(rest[8:]), order.Uint64(rest[16:]), order.Uint32(rest[24:])
			do(item{q.object, q.offset, q.kind, rest[headerBytes:end]})
			rest = rest[end:]
		}
		if q.offset++; q.offset == 0 {
			q.kind++
		}
		if err := budget.Entry(ctx); err != nil {
			return err
		}
	}
}

// Subvolume is a subvolume of btrfs.
type Subvolume struct {
	// Path starts at the top-level subvolume, which is "/".
	Path     string
	Snapshot bool
	id       uint64
}

// Subvolumes lists the subvolumes, each after the one that it is in. Deleted ones are left out.
func (f Filesystem) Subvolumes(ctx context.Context) ([]Subvolume, error) {
	const parentUUID, name = 263, 18 // offsets in btrfs_root_item and btrfs_root_ref
	type link struct {
		id, folder uint64
		name       string
	}
	snapshots, children := map[uint64]bool{}, map[uint64][]link{}
	err := f.eachItem(ctx, rootTree, pace.NewBudget(0).Worker(), func(i item) {
		switch {
		case i.kind == rootItem && len(i.data) >= parentUUID+16:
			snapshots[i.object] = i.number(parentUUID)|i.number(parentUUID+8) != 0
		case i.kind == backrefItem && len(i.data) > name:
			children[i.offset] = append(children[i.offset], link{i.object, i.number(0), string(i.data[name:])})
		}
	})
	if err != nil {
		return nil, err
	}
	all := []Subvolume{{Path: "/", id: topLevel}}
	for i := 0; i < len(all); i++ {
		parent := all[i]
		for _, l := range children[parent.id] {
			q := struct {
				tree, folder uint64
				path         [4080]byte
			}{tree: parent.id, folder: l.folder}
			if err := ioctl(f.dir, "BTRFS_IOC_INO_LOOKUP", btrfsLookUp, &q); errors.Is(err, fs.ErrNotExist) {
				continue
			} else if err != nil {
				return nil, err
			}
			all = append(all, Subvolume{path.Join(parent.Path, unix.ByteSliceToString(q.path[:]), l.name), snapshots[l.id], l.id})
		}
		delete(children, parent.id)
	}
	return all, nil
}

// Extents is the data of a btrfs.
type Extents struct {
	// CountedBytes is what du counts in the subvolumes that are in use, and StoredBytes what their extents take.
	CountedBytes, StoredBytes int64
	// OtherBytes is in extents that only other subvolumes have. Others says, by path, how much of it each refers to.
	OtherBytes int64
	Others     map[string]int64
}

// sampledExtents is about how many extents are remembered. That gives a standard error of 0.3 % of the used space at most.
const sampledExtents = 1 << 17

// Extents reads the extents of subvolumes. It bounds its memory by sampling: an extent that is smaller than a unit, which
// follows from usedBytes, is chosen with a probability in proportion to its size, and then counts as a unit.
func (f Filesystem) Extents(ctx context.Context, inUse, others []Subvolume, usedBytes int64, entriesPerSecond int) (Extents, error) {
	const inlineBytes, kind, address, storedBytes, countedBytes, end = 8, 20, 21, 29, 45, 53 // offsets in btrfs_file_extent_item
	out, budget := Extents{Others: map[string]int64{}}, pace.NewBudget(entriesPerSecond).Worker()
	unit, seed := uint64(max(usedBytes/sampledExtents, 1)), maphash.MakeSeed()
	first := map[uint64]int{} // the first subvolume that has each extent
	for n, s := range slices.Concat(inUse, others) {
		var counted, stored int64
		err := f.eachItem(ctx, s.id, budget, func(i item) {
			switch {
			case i.kind != extentItem || len(i.data) <= kind:
			case i.data[kind] == 0: // stored in the metadata, but stat reports a whole block
				counted += int64(i.number(inlineBytes)+4095) &^ 4095
			case len(i.data) >= end && i.number(address) != 0: // no hole
				counted += int64(i.number(countedBytes))
				at, bytes := i.number(address), i.number(storedBytes)
				if maphash.Comparable(seed, at)%unit >= bytes {
					return
				}
				if _, seen := first[at]; !seen {
					first[at], stored = n, stored+int64(max(bytes, unit))
				}
				if first[at] >= len(inUse) {
					out.Others[s.Path] += int64(max(bytes, unit))
				}
			}
		})
		switch {
		case err != nil && !errors.Is(err, fs.ErrNotExist):
			return Extents{}, fmt.Errorf("subvolume %q: %w", s.Path, err)
		case n < len(inUse):
			out.CountedBytes, out.StoredBytes = out.CountedBytes+counted, out.StoredBytes+stored
		default:
			out.OtherBytes += stored
		}
	}
	return out, nil
}
