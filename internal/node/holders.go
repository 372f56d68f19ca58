package node

import (
	"cmp"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/node/owners"
)

// Holder is what one owner uses on a filesystem.
type Holder struct {
	// Namespace and UID are a pod's; other owners have none.
	Namespace string `json:"namespace,omitempty"`
	// Name is the pod's, or says what the owner is: one of the constants below, or a path.
	Name   string `json:"name"`
	UID    string `json:"uid,omitempty"`
	Device string `json:"device"`
	Bytes  uint64 `json:"bytes"`
	Inodes uint64 `json:"inodes"`
	// Writer is set for a process of the host.
	Writer assessment.Writer `json:"writer,omitempty"`
	// AtLeast says that a part has no figure yet, or an incomplete one.
	AtLeast bool `json:"atLeast,omitempty"`
	// Parts are its kinds of data, the largest first.
	Parts []HeldPart `json:"parts,omitempty"`
	// Grew is by how much it has grown; nil while that is not known.
	Grew *history.Growth `json:"grew,omitempty"`
	// Largest are the largest folders and files in it, none of which contains another; empty while
	// they were not looked for. Their paths are escaped for printing.
	Largest []KnownUsage `json:"largest,omitempty"`
}

// The names of owners that are no pods.
const (
	HolderImages  = "images"
	HolderKubelet = "the kubelet"
	HolderOther   = "other snapshots"
	HolderRuntime = "containerd"
	// HolderUnknown has the files that were written by processes which ended at once.
	HolderUnknown = "unknown writer"
	// HolderNone is what no known owner has.
	HolderNone = assessment.Unowned
)

// HeldPart is a part of what a holder uses.
type HeldPart struct {
	// Class is the kind of data, as in [ClassUsage].
	Class string `json:"class"`
	// Name is that of a volume, a claim or a hostPath.
	Name   string `json:"name,omitempty"`
	Bytes  uint64 `json:"bytes"`
	Inodes uint64 `json:"inodes"`
	// Count is how many there are of it, such as layers.
	Count int `json:"count"`
	// Path is its folder, if it has just one.
	Path string `json:"path,omitempty"`
	// Folders are all of its folders, for searches.
	Folders []string `json:"-"`
	// Largest says where most of it is, if that is known without a search.
	Largest []KnownUsage `json:"largest,omitempty"`
}

// HolderID tells holders apart.
type HolderID struct{ device, who string }

// ID identifies the holder on its filesystem.
func (h Holder) ID() HolderID { return HolderID{h.Device, cmp.Or(h.UID, h.Name)} }

// OwnerID identifies its owner on all filesystems.
func (h Holder) OwnerID() string { return h.ID().who }

// Label is namespace/name of a pod, or the name of another holder, safe to print.
func (h Holder) Label() string {
	return termtext.Name(Owner{Namespace: h.Namespace, Name: h.Name}.String())
}

// podPart is the class of a part of a pod's folders, whether or not the pod has ended.
func podPart(name string) HeldPart {
	switch {
	case name == owners.Logs, isContainerLogs(name):
		return HeldPart{Class: ClassLogs}
	case name == owners.Rest:
		return HeldPart{Class: ClassPods}
	}
	_, volume, _ := strings.Cut(name, "/")
	return HeldPart{Class: ClassVolumes, Name: volume}
}

// Holders groups the ledger by filesystem and owner, in no order.
func (s *State) Holders() (out []Holder) {
	if !s.Listed || s.Accounts == nil {
		return nil
	}
	type heldPart struct {
		owner       Owner
		device      fsstats.Device
		class, name string
	}
	folders, largest := map[heldPart][]string{}, map[heldPart][]KnownUsage{}
	parts := Group(s.Ledger, func(e *Entry) (heldPart, bool) {
		part := HeldPart{Class: e.Class, Name: e.Name}
		if e.Key.Kind == owners.Pod {
			part = podPart(e.Key.Part)
		}
		key := heldPart{*e.Owner, e.Device, part.Class, part.Name}
		if e.Key.Kind == owners.Writer {
			largest[key] = append(largest[key], e.Largest...)
		}
		if e.Folder != "" && e.Part.Figure != nil && e.Class != ClassOpen && e.Key.Kind != owners.WholeVolume { // a search would delay its unmounting
			folders[key] = append(folders[key], e.Folder)
		}
		return key, e.Class != ""
	})
	totals, lists := map[heldPart]Total{}, map[heldPart][]HeldPart{}
	for key, t := range parts {
		holder := heldPart{owner: key.owner, device: key.device}
		if totals[holder] = totals[holder].plus(t); t.Measured == 0 {
			continue
		}
		part := HeldPart{Class: key.class, Name: key.name, Bytes: t.Bytes, Inodes: t.Inodes, Count: t.Measured, Folders: folders[key], Largest: largest[key]}
		if part.Count == 1 && len(part.Folders) == 1 {
			part.Path = part.Folders[0]
		}
		lists[holder] = append(lists[holder], part)
	}
	for key, t := range totals {
		slices.SortFunc(lists[key], func(x, y HeldPart) int {
			return cmp.Or(cmp.Compare(y.Bytes, x.Bytes), cmp.Compare(x.Class, y.Class), cmp.Compare(x.Name, y.Name))
		})
		out = append(out, Holder{
			Namespace: key.owner.Namespace, Name: key.owner.Name, UID: key.owner.UID, Writer: key.owner.Writer, Device: key.device.String(),
			Bytes: t.Bytes, Inodes: t.Inodes, AtLeast: t.AtLeast(), Parts: lists[key],
		})
	}
	for device, a := range s.Accounts {
		h := Holder{Name: HolderNone, Device: device.String(), Bytes: clamp.Uint64(a.UnattributedBytes), AtLeast: a.Unmeasured > 0 || (s.Measuring || s.Skipped) && a.Partial > 0}
		if a.UnattributedInodes != nil {
			h.Inodes = clamp.Uint64(*a.UnattributedInodes)
		}
		out = append(out, h)
	}
	s.addGrowth(out)
	return out
}
