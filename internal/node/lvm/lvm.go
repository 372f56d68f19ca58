// Package lvm reads the metadata of an LVM volume group. It runs none of LVM's programs, which take locks, write files and
// scan every disk.
package lvm

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// sectorBytes is the unit of sizes in the metadata.
const sectorBytes = 512

// Group is a volume group.
type Group struct {
	Name        string
	ExtentBytes int64
	// Resizable is false for a group that is read-only, is shared between machines, or lacks a disk.
	Resizable bool
	Physical  []PhysicalVolume
	Logical   []LogicalVolume
}

// PhysicalVolume is a disk or partition of a group.
type PhysicalVolume struct {
	ID string
	// EndBytes is where its last extent ends on its device.
	EndBytes int64
	// Allocatable says that volumes may grow onto it.
	Allocatable bool
	FreeExtents int64
}

// LogicalVolume is a volume of a group, active or not.
type LogicalVolume struct {
	Name, ID string
	Extents  int64
	// Visible is false for LVM's own volumes, such as the parts of a thin pool.
	Visible bool
	// Linear says that any free extent can be appended to it, and adds that much space.
	Linear bool
	// Pool is the name of its thin pool; empty if it is not a thin volume.
	Pool string
}

// Parse reads metadata in LVM's text format, as it is on a physical volume and in /etc/lvm/backup.
func Parse(text string) (Group, error) {
	top, err := parseSections(text)
	if err != nil {
		return Group{}, err
	}
	if len(top.sections) != 1 {
		return Group{}, fmt.Errorf("the metadata has %d volume groups", len(top.sections))
	}
	s := top.sections[0]
	g := Group{Name: s.name, ExtentBytes: s.number("extent_size") * sectorBytes}
	if g.ExtentBytes <= 0 {
		return Group{}, errors.New("the metadata has no extent size")
	}
	shared := s.has("status", "CLUSTERED") || s.has("lock_type", "dlm") || s.has("lock_type", "sanlock")
	g.Resizable = s.has("status", "RESIZEABLE") && s.has("status", "WRITE") && !shared

	used := map[string]int64{} // extents, by the name of the physical volume
	for _, volume := range s.section("logical_volumes").sections {
		g.Logical = append(g.Logical, logicalVolume(volume, allocatesFreely(s)))
		for _, segment := range volume.sections {
			stripes := segment.values["stripes"] // pairs of a name and an offset
			for i := 0; i+1 < len(stripes); i += 2 {
				used[stripes[i]] += segment.number("extent_count") / int64(len(stripes)/2)
			}
		}
	}
	for _, volume := range s.section("physical_volumes").sections {
		extents := volume.number("pe_count")
		g.Physical = append(g.Physical, PhysicalVolume{
			ID:          volume.text("id"),
			EndBytes:    volume.number("pe_start")*sectorBytes + extents*g.ExtentBytes,
			Allocatable: volume.has("status", "ALLOCATABLE"),
			FreeExtents: max(extents-used[volume.name], 0),
		})
		if volume.has("flags", "MISSING") {
			g.Resizable = false
		}
	}
	return g, nil
}

func logicalVolume(s *section, groupAllocatesFreely bool) LogicalVolume {
	v := LogicalVolume{Name: s.name, ID: s.text("id"), Visible: s.has("status", "VISIBLE")}
	v.Linear = groupAllocatesFreely && allocatesFreely(s)
	for _, segment := range s.sections {
		v.Extents += segment.number("extent_count")
		if segment.text("type") == "thin" {
			v.Pool = segment.text("thin_pool")
		}
		if segment.text("type") != "striped" || segment.number("stripe_count") != 1 {
			v.Linear = false
		}
	}
	return v
}

// allocatesFreely reports whether the policy of a group or volume lets new extents lie on any disk.
func allocatesFreely(s *section) bool {
	return !s.has("allocation_policy", "contiguous") && !s.has("allocation_policy", "cling")
}

// FreeExtents is how many extents volumes can still get.
func (g Group) FreeExtents() (sum int64) {
	for _, p := range g.Physical {
		if p.Allocatable {
			sum += p.FreeExtents
		}
	}
	return sum
}

// Named returns the volume with a name; zero if there is none.
func (g Group) Named(name string) LogicalVolume {
	if i := slices.IndexFunc(g.Logical, func(v LogicalVolume) bool { return v.Name == name }); i >= 0 {
		return g.Logical[i]
	}
	return LogicalVolume{}
}

// Mapped returns the volume that the device mapper knows by a UUID, which ends in the volume's ID.
func (g Group) Mapped(uuid string) (_ LogicalVolume, found bool) {
	for _, v := range g.Logical {
		if v.ID != "" && strings.HasSuffix(uuid, strings.ReplaceAll(v.ID, "-", "")) {
			return v, true
		}
	}
	return LogicalVolume{}, false
}

// SplitName returns the group and the volume in a name of the device mapper, which doubles the dashes in each.
func SplitName(mapped string) (group, volume string) {
	const placeholder = "/" // no name has it
	group, volume, _ = strings.Cut(strings.ReplaceAll(mapped, "--", placeholder), "-")
	return strings.ReplaceAll(group, placeholder, "-"), strings.ReplaceAll(volume, placeholder, "-")
}
