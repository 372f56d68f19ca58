package balance

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/internal/assessment/fix"
	"github.com/cleave-cri/cleave/internal/node/lvm"
)

// In this file a device is its directory in sysfs, and host leads to the host's root directory.

func isLogicalVolume(device string) bool {
	return strings.HasPrefix(attribute(device, "dm/uuid"), "LVM-")
}

// logicalVolumeOf describes a logical volume. It leaves out the physical volumes that can grow by less than leastBytes.
func logicalVolumeOf(host, device string, leastBytes int64) fix.LogicalVolume {
	var v fix.LogicalVolume
	v.Group, v.Name = lvm.SplitName(attribute(device, "dm/name"))
	group, own, found := readGroup(host, device, v.Group)
	if !found {
		return v
	}
	v.Group, v.Name, v.Pool = group.Name, own.Name, own.Pool
	v.ExtentBytes = group.ExtentBytes
	v.Bytes = own.Extents * group.ExtentBytes
	v.FreeBytes = group.FreeExtents() * group.ExtentBytes
	v.Alone = !slices.ContainsFunc(group.Logical, func(other lvm.LogicalVolume) bool { return other.Visible && other.Name != own.Name })
	v.Extendable = group.Resizable && own.Linear
	if own.Pool != "" {
		v.Extendable = group.Resizable && group.Named(own.Pool+"_tdata").Linear
		v.PoolBytes = unpromisedExtents(group, own.Pool) * group.ExtentBytes
	}
	for _, physical := range group.Physical {
		on := deviceOf(host, physical, group, device)
		if on == "" || !physical.Allocatable {
			continue
		}
		if p := growthOf(on, physical, leastBytes); p.Bytes > 0 {
			v.Growable = append(v.Growable, p)
		}
	}
	return v
}

// readGroup returns the metadata of a volume's group, and the volume in it. The daemon may not open disks, so LVM's backup
// comes next. That can be out of date, and counts only if it has the volume's present size.
func readGroup(host, device, name string) (_ lvm.Group, _ lvm.LogicalVolume, found bool) {
	var groups []lvm.Group
	for _, physical := range devicesBelow(device) {
		if group, err := readGroupFrom(host + nameOf(physical)); err == nil {
			groups = append(groups, group)
			break
		}
	}
	if text, err := os.ReadFile(host + "/etc/lvm/backup/" + name); err == nil {
		if group, err := lvm.Parse(string(text)); err == nil {
			groups = append(groups, group)
		}
	}
	for _, group := range groups {
		own, found := group.Mapped(attribute(device, "dm/uuid"))
		if found && own.Extents*group.ExtentBytes == sizeOf(device) {
			return group, own, true
		}
	}
	return lvm.Group{}, lvm.LogicalVolume{}, false
}

func readGroupFrom(path string) (lvm.Group, error) {
	disk, err := os.Open(path)
	if err != nil {
		return lvm.Group{}, err
	}
	defer disk.Close() //nolint:errcheck // only read
	return lvm.ReadDisk(disk)
}

// devicesBelow returns the physical volumes that have a part of a volume.
func devicesBelow(device string) (out []string) {
	for _, link := range entries(device + "/slaves") {
		below, err := filepath.EvalSymlinks(link)
		switch {
		case err != nil:
		case isLogicalVolume(below): // such as a thin pool
			out = append(out, devicesBelow(below)...)
		default:
			out = append(out, below)
		}
	}
	return out
}

// deviceOf returns the device of a physical volume in the group of a logical one; empty if it is not known. The name in the
// metadata is no proof, since disks change their names.
func deviceOf(host string, physical lvm.PhysicalVolume, group lvm.Group, logical string) string {
	if below := devicesBelow(logical); len(group.Physical) == 1 && len(below) > 0 {
		return below[0]
	}
	target, err := os.Readlink(host + "/dev/disk/by-id/lvm-pv-uuid-" + physical.ID)
	if err != nil {
		return ""
	}
	device, _ := filepath.EvalSymlinks("/sys/class/block/" + filepath.Base(target)) //nolint:errcheck // then it is empty
	return device
}

// growthOf returns how a physical volume can grow on its device.
func growthOf(device string, physical lvm.PhysicalVolume, leastBytes int64) fix.PhysicalVolume {
	p := fix.PhysicalVolume{Device: nameOf(device)}
	if unused := sizeOf(device) - physical.EndBytes; unused >= leastBytes {
		p.Bytes = unused
	}
	if around := spareAround(device); around.AfterBytes >= leastBytes {
		p.Disk, p.Partition = around.Disk, around.Partition
		p.Bytes += around.AfterBytes
	}
	// A partition table's copy, a second metadata area and alignment take some of it.
	const overheadBytes = 4 << 20
	p.Bytes = max(p.Bytes-overheadBytes, 0)
	return p
}

// unpromisedExtents returns by how much a thin pool is larger than all of its volumes.
func unpromisedExtents(group lvm.Group, pool string) int64 {
	extents := group.Named(pool).Extents
	for _, v := range group.Logical {
		if v.Pool == pool {
			extents -= v.Extents
		}
	}
	return max(extents, 0)
}
