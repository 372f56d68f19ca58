package store

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/internal/page"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// Sum is the usage of something on all filesystems. With Unknown parts it is a
// lower bound.
type Sum struct {
	Filesystems []inventory.Figure `json:"filesystems"`
	Unknown     int                `json:"unknownParts,omitempty"`
}

func sumOf(a inventory.Amount) Sum {
	return Sum{Filesystems: append([]inventory.Figure{}, a.PerFilesystem...), Unknown: a.Unknown}
}

// TotalBytes is the total of all filesystems, as far as it is known.
func (s Sum) TotalBytes() (sum int64) {
	for _, t := range s.Filesystems {
		sum += t.Bytes
	}
	return sum
}

// String formats the bytes; with "at least" if parts are unknown.
func (s Sum) String() string {
	text := page.Bytes(uint64(max(0, s.TotalBytes())))
	if s.Unknown > 0 {
		return "≥" + text
	}
	return text
}

// Images is the answer of `cleave images`.
type Images struct {
	// At is when reading the store began.
	At     time.Time `json:"at"`
	Images []Image   `json:"images"`
	// Total is the usage of all layers, blobs and downloads; Duplicate the part
	// of compressed layers that also exist unpacked.
	Total     Sum `json:"total"`
	Duplicate Sum `json:"duplicate"`
	// Holdings are what each of containerd's namespaces has in the store, and the
	// leases that keep something alone, largest first.
	Holdings []Holding `json:"holdings"`
	// OnlyReported says that all but what the CRI reports is unknown.
	OnlyReported bool `json:"onlyReported,omitempty"`
	// Problems say what is missing in the figures.
	Problems []string `json:"problems,omitempty"`
}

// Holding is what a namespace or a lease takes.
type Holding struct {
	Namespace string `json:"namespace"`
	// Lease is a lease's ID, empty for the whole namespace.
	Lease string `json:"lease,omitempty"`
	Takes Sum    `json:"takes"`
}

// Image is an image with its usage.
type Image struct {
	ID        string   `json:"id"`
	Namespace string   `json:"namespace"`
	Names     []string `json:"names"`
	// ReportedBytes is the size that the CRI reports, Nominal the usage of its
	// layers and blobs, Exclusive what comes free if only this image is
	// removed.
	ReportedBytes int64 `json:"reportedBytes"`
	Nominal       Sum   `json:"nominal"`
	Exclusive     Sum   `json:"exclusive"`
	Duplicate     Sum   `json:"duplicate"`
	Pinned        bool  `json:"pinned"`
	// Repullable says whether it can be pulled again; NotRepullable why not.
	Repullable    bool   `json:"repullable"`
	NotRepullable string `json:"notRepullable,omitempty"`
	Users         []User `json:"users"`
}

// User is something that uses an image, such as a container.
type User struct {
	Kind      string `json:"kind"`
	Namespace string `json:"namespace"`
	ID        string `json:"id"`
}

// ImagesOf lists the images of a picture.
func ImagesOf(p *inventory.Picture) Images {
	list := Images{At: p.At, Images: make([]Image, len(p.Images)), Total: sumOf(p.Total), Duplicate: sumOf(p.Duplicate), Problems: problemsOf(p, nil)}
	for i := range p.Images {
		from := &p.Images[i]
		image := Image{
			ID: from.ID, Namespace: from.Namespace, Names: from.Names, ReportedBytes: from.ReportedBytes,
			Nominal: sumOf(from.Nominal), Exclusive: sumOf(from.Exclusive), Duplicate: sumOf(from.Duplicate),
			Pinned: from.Pinned, Repullable: from.Repullable, NotRepullable: from.NotRepullable, Users: make([]User, len(from.Users)),
		}
		for j, u := range from.Users {
			image.Users[j] = User{Kind: string(u.Kind), Namespace: u.Namespace, ID: u.ID}
		}
		list.Images[i] = image
	}
	for _, h := range p.Holdings() {
		list.Holdings = append(list.Holdings, Holding{Namespace: h.Namespace, Lease: h.Lease, Takes: sumOf(h.Takes)})
	}
	slices.SortStableFunc(list.Images, func(a, b Image) int { return cmp.Compare(b.Exclusive.TotalBytes(), a.Exclusive.TotalBytes()) })
	return list
}

// maxHoldings is how many namespaces and leases are printed.
const maxHoldings = 10

// maxProblems is how many problems of one kind are listed.
const maxProblems = 5

// problemsOf says what is missing in a picture, and further problems.
func problemsOf(p *inventory.Picture, further []error) (out []string) {
	problems := slices.Concat(p.Unmeasured, further)
	for _, u := range p.Unread {
		out = append(out, "not read: "+u)
	}
	if p.Unsettled {
		out = append(out, "the store was changing while it was read: figures may be off")
	}
	for i, err := range problems {
		if i == maxProblems {
			out = append(out, fmt.Sprintf("and %d more", len(problems)-i))
			break
		}
		out = append(out, err.Error())
	}
	return out
}

// short shortens a digest or key to fit in a line.
func short(id string) string {
	id = strings.TrimPrefix(id, "sha256:")
	if len(id) > 12 && !strings.ContainsAny(id, "/.: ") {
		return id[:12]
	}
	return id
}

// name is the most readable of an image's names: a tag.
func (i Image) name() string {
	for _, n := range i.Names {
		if !strings.Contains(n, "@") && !strings.HasPrefix(n, "sha256:") {
			return n
		}
	}
	for _, n := range i.Names {
		if at, _, ok := strings.Cut(n, "@"); ok {
			return at
		}
	}
	return "-"
}

func (i Image) use() string {
	if len(i.Users) == 0 {
		return "-"
	}
	counts := map[string]int{}
	for _, u := range i.Users {
		kind := u.Kind
		if u.Namespace != i.Namespace {
			kind += " in " + u.Namespace
		}
		counts[kind]++
	}
	kinds := slices.Sorted(maps.Keys(counts))
	for j, k := range kinds {
		kinds[j] = fmt.Sprintf("%d %s", counts[k], k)
	}
	return strings.Join(kinds, ", ")
}

// WriteText writes the list for people.
func (l Images) WriteText(w io.Writer, _ time.Time) error {
	if l.OnlyReported {
		return l.writeReported(w)
	}
	out := page.NewWriter(w)
	tw, flush := out.Table()
	tw.Printf("ID\tTAKES\tFREES ALONE\tDOWNLOADS KEPT\tPINNED\tPULLABLE\tUSED BY\tNAMESPACE\tNAME\n")
	for _, i := range l.Images {
		pinned, pullable := "-", "no"
		if i.Pinned {
			pinned = "pinned"
		}
		if i.Repullable {
			pullable = "yes"
		}
		tw.Printf("%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n", short(i.ID), i.Nominal, i.Exclusive, i.Duplicate, pinned, pullable, i.use(), i.Namespace, i.name())
	}
	flush()
	out.Printf("\n%d images. All layers, blobs and downloads take %s, of which %s are downloads that containerd keeps after unpacking them.\n", len(l.Images), l.Total, l.Duplicate)
	for _, t := range l.Total.Filesystems {
		out.Printf("  device %s: %s, %d inodes\n", t.Filesystem, page.Bytes(uint64(max(0, t.Bytes))), t.Inodes)
	}
	for _, h := range l.Holdings[:min(len(l.Holdings), maxHoldings)] {
		if h.Lease == "" {
			out.Printf("  namespace %s: %s\n", h.Namespace, h.Takes)
		} else {
			out.Printf("  lease %s of namespace %s: %s that nothing else needs\n", h.Lease, h.Namespace, h.Takes)
		}
	}
	if l.Total.Unknown > 0 {
		out.Printf("  %d parts are not measured here, layers of containers among them\n", l.Total.Unknown)
	}
	if slices.ContainsFunc(l.Images, func(i Image) bool { return len(i.Users) == 0 && !i.Pinned }) {
		out.Printf("`cleave prune` says what the unused images free together, and deletes them.\n")
	}
	for _, p := range l.Problems {
		out.Printf("! %s\n", p)
	}
	return out.Err()
}

// Orphans is the answer of `cleave orphans`.
type Orphans struct {
	At      time.Time `json:"at"`
	Orphans []Orphan  `json:"orphans"`
	// Volumes are those of pods that do not run. They are the kubelet's, and never deleted.
	Volumes []Volume `json:"volumes,omitempty"`
	// Unread says that parts of the store could not be read; then no orphans
	// are listed, because an owner could be among them.
	Unread   bool     `json:"unread"`
	Problems []string `json:"problems,omitempty"`
	// OtherBytes is what the node's status has under "no owner", for the text; 0 if that is not known.
	OtherBytes uint64 `json:"-"`
}

// Orphan is something without an owner.
type Orphan struct {
	Kind      inventory.OrphanKind `json:"kind"`
	Namespace string               `json:"namespace,omitempty"`
	ID        string               `json:"id"`
	// Proof has the facts which show that it has no owner.
	Proof string `json:"proof"`
	// Since is when it was created or last written, nil if unknown.
	Since *time.Time `json:"since,omitempty"`
	// Bytes is its usage, nil if unknown.
	Bytes *int64 `json:"bytes,omitempty"`
}

// name has its kind, ID and namespace.
func (o Orphan) name() string {
	if o.Kind == inventory.OrphanPull {
		return fmt.Sprintf("broken pull with lease %s in namespace %s", o.ID, o.Namespace)
	}
	if o.Namespace == "" {
		return fmt.Sprintf("%s %s", o.Kind, o.ID)
	}
	return fmt.Sprintf("%s %s in namespace %s", o.Kind, o.ID, o.Namespace)
}

func orphansOf(p *inventory.Picture, orphans []inventory.Orphan, problems []error) Orphans {
	list := Orphans{At: p.At, Orphans: make([]Orphan, len(orphans)), Unread: len(p.Unread) > 0, Problems: problemsOf(p, problems)}
	for i, from := range orphans {
		list.Orphans[i] = orphanOf(from)
	}
	return list
}

func orphanOf(from inventory.Orphan) Orphan {
	o := Orphan{Kind: from.Kind, Namespace: from.Namespace, ID: from.ID, Proof: from.Proof}
	if !from.Since.IsZero() {
		o.Since = &from.Since
	}
	if from.Takes.Unknown == 0 && from.Kind != inventory.OrphanMount {
		o.Bytes = new(from.Takes.Bytes())
	}
	return o
}

// WriteText writes the list for people.
func (l Orphans) WriteText(w io.Writer, now time.Time) error {
	out := page.NewWriter(w)
	var known int64
	for _, o := range l.Orphans {
		bytes, age := "size unknown", ""
		if o.Bytes != nil {
			bytes = page.Bytes(uint64(max(0, *o.Bytes)))
			known += max(0, *o.Bytes)
		}
		if o.Kind == inventory.OrphanMount {
			bytes = "no bytes of its own"
		}
		if o.Since != nil {
			age = ", " + now.Sub(*o.Since).Round(time.Second).String() + " old"
		}
		out.Printf("%s: %s%s\n  %s\n", o.name(), bytes, age, o.Proof)
	}
	switch {
	case l.Unread:
		out.Printf("Nothing is called an orphan while a part of the store can't be read: its owner could be there.\n")
	case len(l.Orphans) == 0:
		out.Printf("No leftovers of containerd.")
		if l.OtherBytes >= 1<<20 {
			out.Printf(" %s belongs to no pod or image: see `cleave status`.", page.Bytes(l.OtherBytes))
		}
		out.Printf("\n")
	default:
		out.Printf("\n%d orphans, at least %s. Nothing was removed. `cleave prune` deletes those that are safe to delete.\n", len(l.Orphans), page.Bytes(uint64(known)))
	}
	if len(l.Volumes) > 0 {
		out.Printf("\nVolumes of pods that have ended or not started yet. The kubelet keeps them, and cleave never deletes them:\n")
	}
	for _, v := range l.Volumes {
		bytes := "not measured"
		if v.Bytes != nil {
			bytes = page.Bytes(uint64(max(0, *v.Bytes)))
		}
		out.Printf("  %s: %s, %s\n", cmp.Or(v.Pod, "pod "+v.PodUID), v.Path, bytes)
	}
	for _, p := range l.Problems {
		out.Printf("! %s\n", p)
	}
	return out.Err()
}
