package orphans

import (
	"cmp"
	"fmt"
	"io"
	"time"

	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/node/store"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// List is the answer of `cleave orphans`.
type List struct {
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

// ListOf lists the orphans of a picture, with the problems of finding them.
func ListOf(p *inventory.Picture, orphans []inventory.Orphan, problems []error) List {
	list := List{At: p.At, Orphans: make([]Orphan, len(orphans)), Unread: len(p.Unread) > 0, Problems: store.ProblemsOf(p, problems)}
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
func (l List) WriteText(w io.Writer, now time.Time) error {
	out := termtext.NewWriter(w)
	var known int64
	for _, o := range l.Orphans {
		bytes, age := "size unknown", ""
		if o.Bytes != nil {
			bytes = termtext.Bytes(uint64(max(0, *o.Bytes)))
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
			out.Printf(" %s belongs to no pod or image: see `cleave status`.", termtext.Bytes(l.OtherBytes))
		}
		out.Printf("\n")
	default:
		out.Printf("\n%d orphans, at least %s. Nothing was removed. `cleave prune` deletes those that are safe to delete.\n", len(l.Orphans), termtext.Bytes(uint64(known)))
	}
	if len(l.Volumes) > 0 {
		out.Printf("\nVolumes of pods that have ended or not started yet. The kubelet keeps them, and cleave never deletes them:\n")
	}
	for _, v := range l.Volumes {
		bytes := "not measured"
		if v.Bytes != nil {
			bytes = termtext.Bytes(uint64(max(0, *v.Bytes)))
		}
		out.Printf("  %s: %s, %s\n", cmp.Or(v.Pod, "pod "+v.PodUID), v.Path, bytes)
	}
	for _, p := range l.Problems {
		out.Printf("! %s\n", p)
	}
	return out.Err()
}
