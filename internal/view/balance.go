package view

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/assessment/fix"
	"github.com/cleave-cri/cleave/internal/assessment/known"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/balance"
)

// BalanceRequest asks for the balances of the disks that the verdict describes.
type BalanceRequest struct {
	// All asks for those of all disks, and for small amounts too.
	All bool `json:"all,omitempty"`
}

// Describes says whether a filesystem is among [Status.Described].
func (s Status) Describes(f FilesystemStatus) bool {
	return slices.ContainsFunc(s.Described(), func(r Disk) bool { return r.Device == f.Device.String() })
}

// notable is a disk's balance without the amounts that are too small for the verdict, or may have been deleted since.
func (s Status) notable(r Disk) (b balance.Balance) {
	f := s.Filesystem(r.Device)
	if f.Balance == nil {
		return b
	}
	if b = *f.Balance; b.Partial && b.Notable(-b.UnexplainedBytes) {
		return balance.Balance{Spare: b.Spare}
	}
	b.Hidden = slices.DeleteFunc(slices.Clone(b.Hidden), func(h balance.Hidden) bool {
		return r.Pick(clamp.Uint64(h.Bytes), clamp.Uint64(h.Inodes)) < r.Pick(f.UsedBytes, r.Capacity-r.Available)/20
	})
	for _, bytes := range []*int64{&b.SnapshotBytes, &b.OverwrittenBytes} {
		if r.Inodes || !b.Notable(*bytes) {
			*bytes = 0
		}
	}
	for _, bytes := range []*int64{&b.MetadataBytes, &b.SharedBytes, &b.UnexplainedBytes} { // some of these is usual
		if r.Inodes || b.Partial || *bytes < b.UsedBytes/4 {
			*bytes = 0
		}
	}
	return b
}

// addUnseen adds what du gets wrong on a disk, and the room that df does not show.
func (s Status) addUnseen(out *Lines, r Disk) {
	b, label := s.notable(r), "HIDDEN"
	say := func(amount int64, text string) {
		if amount > 0 {
			out.add(label, r.Format(clamp.Uint64(amount))+" "+text)
			label = ""
		}
	}
	for _, h := range b.Hidden[:min(len(b.Hidden), shown)] {
		say(int64(r.Pick(clamp.Uint64(h.Bytes), clamp.Uint64(h.Inodes))), "beneath the mount point "+termtext.Name(h.Mountpoint)+", where du can't see it")
	}
	say(b.SnapshotBytes, "only in "+snapshotsText(b))
	say(b.OverwrittenBytes, "of overwritten data, in extents that files still use in part")
	say(b.MetadataBytes, "of the filesystem's own metadata")
	if s.GroupOf(node.Holder{Device: r.Device, Name: known.Outside().Name}).Data != nil { // WHO has it
		b.UnexplainedBytes = 0
	}
	say(b.UnexplainedBytes, strings.Join(append([]string{"in no visible file"}, problemsOf(b)[:min(len(b.Problems), 1)]...), "; "))
	label = "SHARED"
	say(b.SharedBytes, "of the files' sizes is shared or compressed, so deleting them frees less")
	spare := spareLines(b.Spare)
	if idle := s.idleFor(r); idle != nil {
		spare = append(spare, idle.String())
	}
	out.add("SPARE", spare...)
}

func problemsOf(b balance.Balance) (out []string) {
	for _, p := range b.Problems {
		out = append(out, "could not "+termtext.Name(p))
	}
	return out
}

func snapshotsText(b balance.Balance) string {
	names := b.Snapshots
	if len(names) > shown {
		names = append(names[:shown:shown], "and more")
	}
	return "btrfs snapshots or unmounted subvolumes: " + termtext.Name(strings.Join(names, ", "))
}

func spareLines(s *balance.Spare) (lines []string) {
	if s == nil {
		return nil
	}
	device, disk := termtext.Name(s.Device), termtext.Name(s.Disk)
	if s.AfterBytes > 0 {
		lines = append(lines, fmt.Sprintf("%s of the disk %s is unallocated, right after partition %d", signedBytes(s.AfterBytes), disk, s.Partition))
	}
	if s.InDeviceBytes > 0 {
		lines = append(lines, fmt.Sprintf("the device %s is %s larger than its filesystem", device, signedBytes(s.InDeviceBytes)))
	}
	if s.Volume != nil {
		lines = append(lines, volumeGroupLines(*s.Volume)...)
	}
	if s.ElsewhereBytes > 0 {
		lines = append(lines, fmt.Sprintf("%s elsewhere on the disk %s is in no partition or active volume", signedBytes(s.ElsewhereBytes), disk))
	}
	return lines
}

func volumeGroupLines(v fix.LogicalVolume) (lines []string) {
	if v.FreeBytes > 0 {
		lines = append(lines, fmt.Sprintf("%s of the volume group %s is in no logical volume", signedBytes(v.FreeBytes), termtext.Name(v.Group)))
	}
	if v.PoolBytes > 0 {
		lines = append(lines, fmt.Sprintf("the thin pool %s is %s larger than its volumes", termtext.Name(v.Pool), signedBytes(v.PoolBytes)))
	}
	for _, p := range v.Growable {
		lines = append(lines, fmt.Sprintf("the physical volume %s can grow by %s", termtext.Name(p.Device), signedBytes(p.Bytes)))
	}
	return lines
}

// writeBalance prints what the usage without an owner is. b may be nil.
func writeBalance(out *termtext.Writer, b *balance.Balance, now time.Time) {
	if b == nil {
		return
	}
	out.Printf("  what has no owner, as measured %s ago:\n", now.Sub(b.MeasuredAt).Round(time.Second))
	say := func(bytes int64, text string) {
		if bytes != 0 {
			out.Printf("  %10s  %s\n", signedBytes(bytes), text)
		}
	}
	say(b.FilesBytes, "visible files")
	others := b.HiddenBytes
	for _, h := range b.Hidden {
		say(h.Bytes, "beneath the mount point "+termtext.Name(h.Mountpoint))
		others -= h.Bytes
	}
	say(others, "beneath other mount points")
	say(b.SnapshotBytes, snapshotsText(*b))
	say(b.OverwrittenBytes, "overwritten parts of extents")
	say(b.MetadataBytes, "the filesystem's metadata")
	say(-b.SharedBytes, "shared or compressed extents")
	rest := "unexplained"
	if b.Partial {
		rest = "not measured yet"
	}
	out.Printf("  %10s  %s\n", signedBytes(b.UnexplainedBytes), rest)
	for _, line := range append(problemsOf(*b), spareLines(b.Spare)...) {
		out.Printf("  %s\n", line)
	}
}

// writeReserved says why the used and the free space of a full disk are less than its size.
func (s Status) writeReserved(out *termtext.Writer) {
	for _, f := range s.Filesystems {
		if f.ReservedBytes > f.CapacityBytes/25 && s.Describes(f) {
			out.Printf("%s of %s is neither used nor free: it is %s.\n", termtext.Bytes(f.ReservedBytes), termtext.Name(f.Label()), f.reservedFor())
		}
	}
}

func (f FilesystemStatus) reservedFor() string {
	if f.Type == "btrfs" {
		return "reserved for metadata"
	}
	return "reserved for root"
}

// growSteps are the commands that grow a disk's filesystem.
func (s Status) growSteps(r Disk) []finding.Step {
	f := s.forRemedies(r)
	return slices.Concat(s.notable(r).Spare.Steps(f.Filesystem, f.Top), s.Machine.EnlargeTmpfs(f, r.Inodes))
}

// unseenSteps are the commands that show what du can't see.
func (s Status) unseenSteps(r Disk) (steps []finding.Step) {
	f, b := s.Filesystem(r.Device), s.notable(r)
	for _, h := range b.Hidden {
		steps = append(steps, h.Step(r.Device))
	}
	if b.SnapshotBytes > 0 {
		steps = append(steps, finding.Step{
			Device: r.Device, Bytes: b.SnapshotBytes, Risk: finding.Ask, Command: "btrfs subvolume list " + shell.Quote(cmp.Or(f.Top, f.Mountpoint)),
			Text: "lists the snapshots: `btrfs subvolume delete` removes one that is not needed",
		})
	}
	return steps
}

// visible is a holder without the part that has one of [Status.unseenSteps].
func (s Status) visible(r Disk, h node.Holder) node.Holder {
	if h.Name == node.HolderNone {
		for _, step := range s.unseenSteps(r) {
			h.Bytes, h.Inodes = h.Bytes-min(h.Bytes, clamp.Uint64(step.Bytes)), h.Inodes-min(h.Inodes, clamp.Uint64(step.Inodes))
		}
	}
	return h
}
