package store

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/internal/lib/termtext"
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
	text := termtext.Bytes(uint64(max(0, s.TotalBytes())))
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
	// Unused is what the images without users would free together. Only [Sizes] has it.
	Unused inventory.Amount `json:"-"`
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
	list := Images{At: p.At, Images: make([]Image, len(p.Images)), Total: sumOf(p.Total), Duplicate: sumOf(p.Duplicate), Problems: ProblemsOf(p, nil)}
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

// ProblemsOf says what is missing in a picture, and further problems.
func ProblemsOf(p *inventory.Picture, further []error) (out []string) {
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
	out := termtext.NewWriter(w)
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
		out.Printf("  device %s: %s, %d inodes\n", t.Filesystem, termtext.Bytes(uint64(max(0, t.Bytes))), t.Inodes)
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
		out.Printf("PULLABLE goes by containerd's records. `cleave prune` also asks the registries, says what the unused images free together, and deletes them.\n")
	}
	for _, p := range l.Problems {
		out.Printf("! %s\n", p)
	}
	return out.Err()
}
