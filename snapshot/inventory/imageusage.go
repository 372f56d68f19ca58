package inventory

import (
	"cmp"
	"slices"
	"time"
)

// Figure is the usage of a part of the store, or of several, on one filesystem.
type Figure struct {
	// Filesystem is its device, "major:minor", or "devmapper" for the thin pool of
	// that snapshotter.
	Filesystem string `json:"filesystem"`
	// Bytes are allocated bytes; each inode counts once in Inodes.
	Bytes  int64 `json:"bytes"`
	Inodes int64 `json:"inodes"`
}

// Figures returns the usage of parts of a store. ok is false if it is not known
// (yet); then what would come free is not known either.
type Figures interface {
	// Snapshot is the usage of a snapshot itself, without its parents.
	Snapshot(namespace string, s *Snapshot) (f Figure, ok bool)
	// Blob is the usage of a blob.
	Blob(b *Blob) (f Figure, ok bool)
	// Ingest is the usage of a download so far.
	Ingest(in *Ingest) (f Figure, ok bool)
}

// Amount is a sum over parts of the store.
type Amount struct {
	// PerFilesystem is their usage, one figure for each filesystem, by name.
	PerFilesystem []Figure
	// Unknown is the number of parts without a known figure: if there are any, the
	// figures are lower bounds.
	Unknown int
}

// On returns the part of an amount on a filesystem; zero if there is none.
func (a Amount) On(filesystem string) Figure {
	for _, f := range a.PerFilesystem {
		if f.Filesystem == filesystem {
			return f
		}
	}
	return Figure{Filesystem: filesystem}
}

// Bytes is the sum over all filesystems.
func (a Amount) Bytes() int64 {
	var sum int64
	for _, f := range a.PerFilesystem {
		sum += f.Bytes
	}
	return sum
}

func (a *Amount) add(f Figure) {
	i, ok := slices.BinarySearchFunc(a.PerFilesystem, f.Filesystem, func(have Figure, name string) int { return cmp.Compare(have.Filesystem, name) })
	if !ok {
		a.PerFilesystem = slices.Insert(a.PerFilesystem, i, Figure{Filesystem: f.Filesystem})
	}
	a.PerFilesystem[i].Bytes += f.Bytes
	a.PerFilesystem[i].Inodes += f.Inodes
}

// Key identifies an image.
type Key struct {
	Namespace string
	// ID is the digest of its configuration, which is the CRI's ID; for an image
	// that can't be resolved the name of its only record.
	ID string
}

func (k Key) compare(other Key) int {
	return cmp.Or(cmp.Compare(k.Namespace, other.Namespace), cmp.Compare(k.ID, other.ID))
}

// Image is an image as the CRI counts them: all records that lead to one
// configuration.
type Image struct {
	Key
	// Names are the names of its records, sorted.
	Names []string
	// Resolved says that manifest and configuration for this node's platform exist.
	// The CRI does not list an image without them.
	Resolved bool
	// CreatedAt is when the first of the records was created.
	CreatedAt time.Time
	// ReportedBytes is the size that the CRI reports: that of its compressed layers
	// and documents.
	ReportedBytes int64
	// Nominal is the usage of all its layers and blobs, shared or not.
	Nominal Amount
	// Exclusive is what comes free if only this image is removed: what neither other
	// images nor leases, containers or namespaces hold.
	Exclusive Amount
	// Duplicate is the usage of its compressed layers that also exist unpacked.
	Duplicate Amount
	// Pinned images must never be removed.
	Pinned bool
	// Repullable says that it can be pulled again: all existing parts of it came from
	// a registry, and it was pulled by each of its names. An imported image never can.
	Repullable bool
	// NotRepullable says why not.
	NotRepullable string
	// Users are the objects that run on it or were created from it, in any
	// namespace.
	Users []User
}

// UserKind is the kind of an image's user.
type UserKind string

// The kinds of users.
const (
	UserContainer UserKind = "container"
	UserSandbox   UserKind = "sandbox"
	// UserVolume is an image volume or a snapshot made by hand.
	UserVolume UserKind = "snapshot"
	// UserUnpack is a layer that is being unpacked on top of the image's.
	UserUnpack UserKind = "unpack"
)

// User is an object that uses an image.
type User struct {
	Kind UserKind
	// Namespace is containerd's namespace, and ID the ID of a container or sandbox
	// in it, or the key of a snapshot.
	Namespace, ID string
}

// Picture has the content of a store and its owners. It is immutable, and safe
// for concurrent use.
type Picture struct {
	// At is when the reading began from which it was made.
	At time.Time
	// Unread says what could not be read. While there is any, nothing may be deleted
	// on the basis of the picture.
	Unread []string
	// Unsettled says that the store kept changing while it was read. Figures may be
	// off by these changes.
	Unsettled bool
	// Unmeasured says why the usage of some parts is unknown.
	Unmeasured []error
	// Images are sorted by key.
	Images []Image
	// Total is the usage of all snapshots, blobs and downloads, Duplicate that of
	// compressed layers that also exist unpacked.
	Total, Duplicate Amount

	store  *store
	byKey  map[Key]int
	groups []group
	// mortal are the nodes that die when all images of one namespace are removed,
	// except those that the CRI does not list.
	mortal []bool
}

// ContentRoot is the content store's folder, empty if containerd does not report it.
func (p *Picture) ContentRoot() string { return p.store.contents.ContentRoot }

// Image finds an image by its key.
func (p *Picture) Image(k Key) (Image, bool) {
	i, ok := p.byKey[k]
	if !ok {
		return Image{}, false
	}
	return p.Images[i], true
}

// Freed is what comes free by removing images together: it includes layers that
// only they share. Images that the picture does not have free nothing.
func (p *Picture) Freed(images ...Key) Amount {
	death := p.store.graph.death()
	var dead []int32
	for _, k := range images {
		if i, ok := p.byKey[k]; ok {
			dead = append(dead, death.remove(p.groups[i].records)...)
		}
	}
	return p.store.amount(dead)
}
