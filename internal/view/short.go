package view

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/clamp"
	"github.com/cleave-cri/cleave/internal/gateway"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/page"
)

// KubeletStatus is about the node's kubelet.
type KubeletStatus struct {
	// PID is its process; 0 if none was found, and then the thresholds are a kubelet's defaults.
	PID int `json:"pid,omitempty"`
	// Thresholds are those below which it evicts pods.
	Thresholds Thresholds `json:"thresholds,omitempty"`
	// SeesContainerFS says that it tells the disk of writable layers from that of images.
	SeesContainerFS bool `json:"seesContainerFS,omitempty"`
	// ImagesUnwatched says that it takes its own disk for the only one, although images are on another.
	ImagesUnwatched bool `json:"imagesUnwatched,omitempty"`
	// ImageGCHighPercent is how full the disk of images gets before it deletes some.
	ImageGCHighPercent int32 `json:"imageGCHighPercent,omitempty"`
	// Next are the pods that it would evict first from each filesystem; none while the node's pods
	// are not watched.
	Next []NextPods `json:"next,omitempty"`
}

// watches says whether a kubelet that was found measures a filesystem.
func (k *KubeletStatus) watches(f FilesystemStatus) bool {
	return slices.ContainsFunc(f.Roles, func(r fsstats.Role) bool {
		return r == fsstats.NodeFS || r == fsstats.ImageFS && !k.ImagesUnwatched || r == fsstats.ContainerFS && k.SeesContainerFS
	})
}

func (k *KubeletStatus) found() bool { return k != nil && k.PID != 0 }

func (k *KubeletStatus) thresholds() Thresholds {
	if k == nil {
		return nil
	}
	return k.Thresholds
}

// KubeletOf is the kubelet of a node state.
func KubeletOf(k node.Kubelet) *KubeletStatus {
	s := &KubeletStatus{Thresholds: k.Thresholds}
	if k.Settings != nil {
		s.PID, s.SeesContainerFS, s.ImageGCHighPercent = k.Settings.PID, k.Settings.SeesContainerFS(), k.Settings.ImageGCHighPercent.Value
	}
	return s
}

// Short is a filesystem that has less space or inodes available than the kubelet's threshold, or
// than cleave's own minimum (see Line), or has nothing left at all.
type Short struct {
	Device string `json:"device"`
	// Inodes says that inodes are short, not space.
	Inodes    bool   `json:"inodes,omitempty"`
	Available uint64 `json:"available"`
	Capacity  uint64 `json:"capacity"`
	// Mark is the kubelet's threshold; nil if it has none for this.
	Mark *Mark `json:"mark,omitempty"`
	// Line is the minimum from filesystems.minAvailablePercent or minInodesFreePercent; 0 if there is
	// a Mark.
	Line uint64 `json:"line,omitempty"`
}

// room is what is available of a filesystem, with the threshold that is met first; ok is false if
// it has no limit.
func room(f FilesystemStatus, thresholds Thresholds, inodes bool) (s Short, ok bool) {
	s = Short{Device: f.Device.String(), Inodes: inodes, Available: f.AvailableBytes, Capacity: f.CapacityBytes}
	if inodes {
		if f.InodesTotal == nil || f.InodesFree == nil {
			return s, false
		}
		s.Available, s.Capacity = *f.InodesFree, *f.InodesTotal
	}
	marks := slices.DeleteFunc(marksOn(f, thresholds), func(m Mark) bool { return m.Inodes() != inodes })
	if len(marks) > 0 {
		// One that acts at once says more than one that waits, unless only that is met.
		first := slices.MinFunc(marks, func(a, b Mark) int {
			return cmp.Or(-compare(a.Met, b.Met), compare(a.GraceSeconds > 0, b.GraceSeconds > 0), cmp.Compare(b.Least, a.Least))
		})
		s.Mark = &first
	} else {
		s.Line = f.Lines.Of(s.Capacity, inodes)
	}
	return s, s.Capacity > 0
}

// compare orders false before true.
func compare(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

// least is what has to be available.
func (s Short) least() uint64 {
	if s.Mark == nil {
		return s.Line
	}
	return s.Mark.Least
}

// distance is how much more than necessary is available, as a share of the whole.
func (s Short) distance() float64 {
	return (float64(s.Available) - float64(s.least())) / float64(max(s.Capacity, 1))
}

// rooms lists what is available of each filesystem, the least first.
func rooms(filesystems []FilesystemStatus, thresholds Thresholds) (out []Short) {
	for _, f := range filesystems {
		for _, inodes := range []bool{false, true} {
			if s, ok := room(f, thresholds, inodes); ok {
				out = append(out, s)
			}
		}
	}
	slices.SortStableFunc(out, func(a, b Short) int { return cmp.Compare(a.distance(), b.distance()) })
	return out
}

func (s Status) rooms() []Short { return rooms(s.Filesystems, s.Kubelet.thresholds()) }

// Headroom is the share of a filesystem that is available above the kubelet's threshold: of its
// space or of its inodes, whichever is less. It is 1 for a filesystem without a size.
func Headroom(f FilesystemStatus, thresholds Thresholds) float64 {
	if all := rooms([]FilesystemStatus{f}, thresholds); len(all) > 0 {
		return all[0].distance()
	}
	return 1
}

// Shortages are the filesystems that are short, the worst first.
func Shortages(filesystems []FilesystemStatus, thresholds Thresholds) []Short {
	return slices.DeleteFunc(rooms(filesystems, thresholds), func(s Short) bool { return s.Available > 0 && s.Available >= s.Line && (s.Mark == nil || !s.Mark.Met) })
}

// nearlyFull is the share that is available of a disk that is nearly full. Others act earlier than the kubelet: Longhorn
// stops using a disk there, and alerts usually fire at a fifth.
const nearlyFull = 0.25

// Described are the disks that the verdict describes: first the shortages, then each other disk that is nearly full, once.
// While the node has DiskPressure there is at least the closest.
func (s Status) Described() []Short {
	out := slices.Clone(s.Short)
	for _, r := range s.rooms() {
		pressed := len(out) == 0 && s.Direct != nil && s.Direct.PressureSince != nil
		listed := slices.ContainsFunc(out, func(other Short) bool { return other.Device == r.Device })
		if pressed || !listed && float64(r.Available) <= nearlyFull*float64(r.Capacity) {
			out = append(out, r)
		}
	}
	return out
}

// Rank are the holders on the device of a shortage that have most of what is short, at most as many
// as given. The one that has grown most is among them.
func (s Short) Rank(holders []node.Holder, most int) []node.Holder {
	list := slices.DeleteFunc(slices.Clone(holders), func(h node.Holder) bool { return h.Device != s.Device || s.amountOf(h) == 0 })
	slices.SortFunc(list, func(a, b node.Holder) int {
		return cmp.Or(cmp.Compare(s.amountOf(b), s.amountOf(a)), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	if len(list) <= most {
		return list
	}
	fastest := slices.MaxFunc(list, func(a, b node.Holder) int { return cmp.Compare(s.growthOf(a), s.growthOf(b)) })
	at := slices.IndexFunc(list, func(h node.Holder) bool { return h.Name == fastest.Name && h.UID == fastest.UID })
	if at >= most && clamp.Uint64(s.growthOf(fastest)) >= max(min(s.amountOf(list[0])/20, s.Capacity/50), 1) {
		list[most-1] = fastest
	}
	return list[:most]
}

// Top are the holders to name: those of Rank that have at least a twentieth of what the first one
// has. The one that has grown most comes first if it has taken more than all others together, and a
// fiftieth of the disk.
func (s Short) Top(holders []node.Holder) []node.Holder {
	list := s.Rank(holders, shownHolders)
	if len(list) == 0 {
		return nil
	}
	largest := s.amountOf(list[0])
	first := slices.MaxFunc(list, func(a, b node.Holder) int { return cmp.Compare(s.growthOf(a), s.growthOf(b)) })
	others := int64(0)
	for _, h := range list {
		if h.ID() != first.ID() {
			others += max(s.growthOf(h), 0)
		}
	}
	if grew := s.growthOf(first); grew <= others || clamp.Uint64(grew) < s.Capacity/50 {
		first = list[0]
	}
	return append([]node.Holder{first}, slices.DeleteFunc(list, func(h node.Holder) bool { return h.ID() == first.ID() || s.amountOf(h) < largest/20 })...)
}

// largest is the holder that has most; ok is false if none is known.
func (s Short) largest(holders []node.Holder) (_ node.Holder, ok bool) {
	if list := s.Rank(holders, len(holders)); len(list) > 0 {
		return list[0], true
	}
	return node.Holder{}, false
}

// Pick returns the figure of what is short.
func (s Short) Pick(bytes, inodes uint64) uint64 {
	if s.Inodes {
		return inodes
	}
	return bytes
}

func (s Short) amountOf(h node.Holder) uint64 { return s.Pick(h.Bytes, h.Inodes) }

func (s Short) growthOf(h node.Holder) int64 {
	switch {
	case h.Grew == nil:
		return 0
	case s.Inodes:
		return h.Grew.Inodes
	}
	return h.Grew.Bytes
}

// amount formats an amount of what is short.
func (s Short) amount(n uint64) string {
	if s.Inodes {
		return fmt.Sprintf("%d inodes", n)
	}
	return page.Bytes(n)
}

// figure is amount without the word for inodes.
func (s Short) figure(n uint64) string {
	if s.Inodes {
		return strconv.FormatUint(n, 10)
	}
	return page.Bytes(n)
}

// contents says what is on a filesystem by its roles.
func contents(roles []fsstats.Role) string {
	var out []string
	for _, of := range []struct {
		role fsstats.Role
		what string
	}{
		{fsstats.NodeFS, "volumes"}, {fsstats.ImageFS, "images"}, {fsstats.ContainerFS, "writable layers"}, {fsstats.Logs, "logs"},
		{fsstats.Runtime, "containerd's files"}, {fsstats.RuntimeState, "containerd's state"}, {fsstats.Snapshots, "snapshots"},
		{fsstats.Volume, "local volumes"}, {fsstats.HostPath, "hostPaths"}, {fsstats.Configured, "a configured folder"},
		{fsstats.Machine, "the machine's files"},
	} {
		if slices.Contains(roles, of.role) {
			out = append(out, of.what)
		}
	}
	if len(out) == 0 {
		return "image content"
	}
	return strings.Join(out, ", ")
}

// name names a filesystem, with what is on it. Those in memory have no device to tell them apart.
func (f FilesystemStatus) name() string {
	if slices.Contains(f.Roles, fsstats.Machine) && f.Type != "tmpfs" {
		return f.source() + " on " + page.Name(cmp.Or(f.Top, f.Mountpoint))
	}
	return fmt.Sprintf("%s (%s)", f.source(), contents(f.Roles))
}

func (f FilesystemStatus) source() string {
	if f.Type == "tmpfs" {
		return "tmpfs on " + page.Name(cmp.Or(f.Top, f.Mountpoint))
	}
	return cmp.Or(f.Source, f.Device.String())
}

// text says how much is available, and below what the kubelet acts.
func (s Short) text(f FilesystemStatus, kubelet *KubeletStatus) string {
	free := s.amount(s.Available) + " free of " + s.figure(s.Capacity)
	acts := "the kubelet has no threshold for it"
	if !kubelet.found() {
		acts = "no kubelet was found"
	} else if !kubelet.watches(f) {
		acts = "the kubelet does not watch this disk"
	}
	if s.Line > 0 {
		acts += "; it counts as short below " + s.figure(s.Line)
	}
	if m := s.Mark; m != nil {
		who := "the kubelet evicts"
		if !kubelet.found() {
			who = "no kubelet was found; by default it evicts"
		} else if !kubelet.watches(f) {
			who = "the kubelet does not watch this disk; it counts as short"
		}
		acts = who + " below " + s.figure(m.Least)
		if m.GraceSeconds > 0 {
			acts += " after " + page.Roughly(m.GraceSeconds)
		}
	}
	return fmt.Sprintf("%s: %s; %s", f.name(), free, acts)
}

// In says how much is available on its filesystem in a status.
func (s Short) In(status Status) string { return s.text(status.Filesystem(s.Device), status.Kubelet) }

// describeDisk says how much is available on the disk of a role, and who its largest user is.
func (s Status) describeDisk(role fsstats.Role, inodes bool, available uint64, acts bool) (text, who string) {
	f, known := s.withRole(role)
	if !known {
		return fmt.Sprintf("%s: %s free", role, Short{Inodes: inodes}.amount(available)), ""
	}
	if inodes {
		f.InodesFree = &available
	} else {
		f.AvailableBytes = available
	}
	short, _ := room(f, s.Kubelet.thresholds(), inodes)
	if text = short.text(f, s.Kubelet); acts && short.Mark != nil && !short.Mark.Met {
		text += "; cleave acts early"
	}
	if h, ok := short.largest(s.Holders); ok {
		who = short.publicly(h)
	}
	return text, who
}

// Evictable is a pod without the parts that outlast it.
func Evictable(h node.Holder) node.Holder {
	parts := h.Parts
	h.Parts = nil
	for _, p := range parts {
		if p.Class == node.ClassHostPath || p.Class == node.ClassLocal {
			h.Bytes, h.Inodes = h.Bytes-min(p.Bytes, h.Bytes), h.Inodes-min(p.Inodes, h.Inodes)
		} else {
			h.Parts = append(h.Parts, p)
		}
	}
	return h
}

// PodUsage describes what a pod has on a filesystem, with its largest folders and files, but none
// below a hundredth of it. partial says that their figures may be too low: the largest is then named
// in any case.
func PodUsage(h node.Holder, inodes, partial bool) string {
	short, before := Short{Inodes: inodes}, " "
	if partial {
		before = " at least "
	}
	var largest []string
	for i, k := range h.Largest {
		if size := short.Pick(k.Bytes, k.Inodes); size >= short.amountOf(h)/100 || partial && i == 0 {
			largest = append(largest, k.Path+before+short.amount(size))
			h.AtLeast = h.AtLeast || size > short.amountOf(h) // the folder was measured later than the pod
		}
	}
	if len(largest) == 0 {
		return describe(short, h)
	}
	return describe(short, h) + "; largest: " + strings.Join(largest, ", ")
}

// Disks lists each filesystem once, the one that is closest to its threshold first.
func (s Status) Disks() []gateway.Disk {
	out := []gateway.Disk{}
	listed := map[string]bool{}
	for _, r := range s.rooms() {
		if listed[r.Device] {
			continue
		}
		listed[r.Device] = true
		f := s.Filesystem(r.Device)
		d := gateway.Disk{
			Device: f.source(), Holds: contents(f.Roles), Inodes: r.Inodes, Available: r.Available, Capacity: r.Capacity,
			Threshold: r.least(), Room: r.distance(), Short: s.IsShort(f),
		}
		if h, ok := r.largest(s.Owners()); ok {
			d.Largest = HolderName(h)
		}
		if d.Stuck, d.Failing = s.IsStuck(f), len(out) == 0 && (s.RecentFailure(time.Now()) != nil || len(s.FullInMemory) > 0); f.Forecast != nil {
			d.ShortInSeconds, d.Grower = &f.Forecast.InSeconds, f.Forecast.Grower
		}
		if len(out) == 0 {
			d.HeldPods = len(s.HeldBack())
		}
		out = append(out, d)
	}
	return out
}
