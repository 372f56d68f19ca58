package node

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/node/owners"
	"github.com/cleave-cri/cleave/usage"
)

// Ledger says who holds which bytes. Accounts, holders, pods, metrics and the history are groupings
// of it: they choose entries, and only this file adds them up.
type Ledger []Entry

// Entry is what one owner has in one place, such as a writable layer or a volume.
type Entry struct {
	Key index.Key
	// Part has its figure.
	Part *index.PartView
	// FS and Device identify its filesystem. Until it is Located, that is where its kind usually is.
	FS      index.FS
	Device  fsstats.Device
	Located bool
	Owner   *Owner
	// Class is the kind of data. It is empty for a folder without a known owner.
	Class string
	// Folder has its files; empty if it has none, or if that is unknown.
	Folder string
	// Name tells it from its owner's other entries of the class, such as a claim or a hostPath.
	Name string
	// Largest says where a writer's bytes are. Its Folder may have the files of others, too.
	Largest []KnownUsage

	// These are for data that outlasts a pod. workload is its [author]'s, and written is all that a writer was seen to add
	// since it has had the entry. added is the pod's count in [lasting], which only one of its entries on a filesystem has.
	workload       string
	written, added amount
}

// Owner is a pod, or something else that uses space.
type Owner struct {
	// Namespace and UID are empty unless it is a pod.
	Namespace, Name, UID string
	// Writer is set for a process of the host.
	Writer assessment.Writer
}

// String is namespace/name of a pod, or the name of another owner.
func (o Owner) String() string {
	if o.Namespace == "" {
		return o.Name
	}
	return o.Namespace + "/" + o.Name
}

// Total is the sum of some entries.
type Total struct {
	Bytes, Inodes uint64
	// Measured entries have a figure, Partial ones among them only a lower bound.
	Measured, Unmeasured, Partial int
	// Oldest is the time up to which all figures are known to hold, and Newest is when the last one
	// was measured. Both are zero without a figure.
	Oldest, Newest time.Time
}

// AtLeast says that the sum is a lower bound.
func (t Total) AtLeast() bool { return t.Unmeasured > 0 || t.Partial > 0 }

func (t Total) amount() amount { return amount{clamp.Int64(t.Bytes), clamp.Int64(t.Inodes)} }

func (t Total) plus(more Total) Total {
	if t.Measured == 0 || more.Measured > 0 && more.Oldest.Before(t.Oldest) {
		t.Oldest = more.Oldest
	}
	if more.Newest.After(t.Newest) {
		t.Newest = more.Newest
	}
	// The sum does not wrap, whatever a broken filesystem reports.
	t.Bytes += min(more.Bytes, math.MaxUint64-t.Bytes)
	t.Inodes += min(more.Inodes, math.MaxUint64-t.Inodes)
	t.Measured, t.Unmeasured, t.Partial = t.Measured+more.Measured, t.Unmeasured+more.Unmeasured, t.Partial+more.Partial
	return t
}

func (e *Entry) total() Total {
	f := e.Part.Figure
	if f == nil {
		return Total{Unmeasured: 1}
	}
	t := Total{Bytes: clamp.Uint64(f.Bytes), Inodes: clamp.Uint64(f.Inodes), Measured: 1, Oldest: e.Part.Unmoved, Newest: f.Finished}
	if f.Partial {
		t.Partial = 1
	}
	return t
}

// Group adds up the entries that have the same key. It leaves out those whose folder is gone, and
// those for which key returns false.
func Group[K comparable](l Ledger, key func(*Entry) (K, bool)) map[K]Total {
	totals := map[K]Total{}
	for i := range l {
		if e := &l[i]; !e.Part.Gone {
			if k, ok := key(e); ok {
				totals[k] = totals[k].plus(e.total())
			}
		}
	}
	return totals
}

func (l Ledger) total() (sum Total) {
	for i := range l {
		if !l[i].Part.Gone {
			sum = sum.plus(l[i].total())
		}
	}
	return sum
}

// Sum is the usage of all entries, on whatever filesystem; nil if none is measured.
func (l Ledger) Sum() *usage.Usage { return l.total().usageOn("") }

func (t Total) usageOn(device string) *usage.Usage {
	if t.Measured == 0 {
		return nil
	}
	return &usage.Usage{Device: device, Bytes: t.Bytes, Inodes: t.Inodes, At: t.Newest}
}

// byDevice is the usage of the measured entries on each filesystem, ordered by device.
func (l Ledger) byDevice() (out []usage.Usage) {
	for device, t := range Group(l, func(e *Entry) (fsstats.Device, bool) { return e.Device, e.Part.Figure != nil }) {
		out = append(out, *t.usageOn(device.String()))
	}
	slices.SortFunc(out, func(a, b usage.Usage) int { return cmp.Compare(a.Device, b.Device) })
	return out
}

// HeldBytes is what the pod holds on all filesystems. It also works for a client, which gets no entries.
func (p PodUsage) HeldBytes() uint64 {
	var sum Total
	for _, on := range p.HeldOn {
		sum = sum.plus(Total{Bytes: on.Bytes})
	}
	return sum.Bytes
}

// BytesOf is the usage of some classes.
func (a Account) BytesOf(classes ...string) int64 {
	var sum Total
	for _, c := range a.Classes {
		if slices.Contains(classes, c.Class) {
			sum = sum.plus(Total{Bytes: c.Bytes})
		}
	}
	return clamp.Int64(sum.Bytes)
}

// where returns the entries that match, except those whose folder is gone. They must not be changed:
// adjacent ones are not copied.
func (l Ledger) where(match func(*Entry) bool) (out Ledger) {
	from := 0
	for i := range l {
		switch {
		case l[i].Part.Gone || !match(&l[i]):
		case out == nil:
			out, from = l[i:i+1:i+1], i
		case from+len(out) == i:
			out = l[from : i+1 : i+1]
		default:
			out = append(out, l[i])
		}
	}
	return out
}

// of returns the entries of one of the index's owners. A ledger is in the index's order.
func (l Ledger) of(kind index.Kind, id string) Ledger {
	from, _ := slices.BinarySearchFunc(l, index.Key{Kind: kind, ID: id}, func(e Entry, k index.Key) int {
		return cmp.Or(cmp.Compare(e.Key.Kind, k.Kind), cmp.Compare(e.Key.ID, k.ID))
	})
	to := from
	for to < len(l) && l[to].Key.Kind == kind && l[to].Key.ID == id {
		to++
	}
	return l[from:to]
}

// newLedger gives each part of the index its filesystem, its owner and its class. images and
// containers are the filesystems of these roles.
func newLedger(o observation, images, containers index.FS) Ledger {
	known := o.survey.lookUp()
	nodefs := o.filesystemOf(fsstats.NodeFS, containers)
	usual := map[index.Kind]index.FS{
		owners.Image: images, owners.Unpacking: images, owners.Content: o.filesystemOf(fsstats.Content, images),
		owners.Container: containers, owners.Sandbox: containers, owners.Other: containers,
	}
	count := 0
	for _, owner := range o.view.Owners {
		count += len(owner.Parts)
	}
	l, pulling := make(Ledger, 0, count+len(o.written)), pullOwner(o.pulls)
	for _, owner := range o.view.Owners {
		who := known.ownerOf(owner.Kind, owner.ID)
		for i := range owner.Parts {
			p := &owner.Parts[i]
			e := Entry{Key: index.Key{Kind: owner.Kind, ID: owner.ID, Part: p.Name}, Part: p, FS: p.FS, Owner: who, Folder: p.Path}
			layer := known.layers[e.Key]
			if _, e.Located = o.filesystems[p.FS]; !e.Located {
				e.FS = cmp.Or(usual[owner.Kind], nodefs)
				if layer != nil && layer.filesystem != nil {
					e.FS = fsOf(*layer.filesystem)
				}
			}
			if layer != nil {
				e.Folder = cmp.Or(p.Path, layer.folders.Upper)
			}
			e.Device, e.Class, e.Name = o.filesystems[e.FS].Device, known.classOf(e.Key), known.nameOf(e.Key, o.survey.host)
			if e.Class == ClassOpen && !e.Located { // on a disk without a role, such as that of a hostPath
				e.FS, e.Device = "", o.openOn[p.Name]
			}
			if e.Class == ClassLocal {
				e.workload = known.authors[who.UID].workload
			}
			if pulling != nil && who == imagesOwner {
				l = append(l, pulled(&e, layer, o.pulls[0], pulling)...)
			}
			l = append(l, e)
		}
	}
	unindexed := append(o.wholeVolumes(known), o.written...)
	slices.SortFunc(unindexed, func(a, b Entry) int { // their kinds come last
		return cmp.Or(cmp.Compare(a.Key.Kind, b.Key.Kind), cmp.Compare(a.Key.ID, b.Key.ID), cmp.Compare(a.Key.Part, b.Key.Part), cmp.Compare(a.FS, b.FS))
	})
	return append(l, unindexed...)
}
