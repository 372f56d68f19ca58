package balance

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// sectorBytes is the unit of sysfs, whatever the disk's own is.
const sectorBytes = 512

// findSpare compares the filesystem with its device, and that with its disk.
func (m *measurement) findSpare(ctx context.Context) error {
	link, id := "/sys/dev/block/"+m.Device.String(), uint64(0)
	if m.Type == "btrfs" { // its device number is made up
		d, err := m.fs.BtrfsDevice()
		links := entries("/sys/fs/btrfs/" + d.UUID + "/devices")
		if err != nil || len(links) != 1 {
			return unless(err, errors.ErrUnsupported)
		}
		link, id = links[0], d.ID
	}
	device, err := filepath.EvalSymlinks(link)
	if err != nil {
		return unless(err, fs.ErrNotExist)
	}
	// Less is left by alignment, or is not worth the work.
	least := max(int64(m.CapacityBytes/20), 64<<20)
	s := spareAround(device)
	s.DeviceID = id
	if isLogicalVolume(device) {
		s.addVolume(m.Root, device, least)
	}
	if sizeOf(device)-int64(m.CapacityBytes) >= least {
		var size int64
		if size, err = m.fs.SizeBytes(ctx, m.CapacityBytes); err == nil {
			s.InDeviceBytes = sizeOf(device) - size
		}
	}
	for _, bytes := range []*int64{&s.InDeviceBytes, &s.AfterBytes, &s.ElsewhereBytes} {
		if *bytes < least {
			*bytes = 0
		} else {
			m.b.Spare = &s
		}
	}
	if s.Volume != nil && s.Volume.SpareBytes() > 0 {
		m.b.Spare = &s
	}
	return unless(err, errors.ErrUnsupported)
}

// addVolume describes a logical volume. Where the metadata of its group is known, that replaces the estimate of [spareAround].
func (s *Spare) addVolume(host, device string, leastBytes int64) {
	v := logicalVolumeOf(host, device, leastBytes)
	if v.SpareBytes() < leastBytes {
		v.FreeBytes, v.PoolBytes, v.Growable = 0, 0, nil
	}
	s.Volume = &v
	if below := devicesBelow(device); v.ExtentBytes > 0 && len(below) > 0 {
		around := spareAround(below[0])
		s.Disk, s.ElsewhereBytes = around.Disk, around.ElsewhereBytes
	}
}

func unless(err, expected error) error {
	if errors.Is(err, expected) {
		return nil
	}
	return err
}

// spareAround finds the unallocated space on the disk of a device, given its folder in sysfs.
func spareAround(device string) Spare {
	s := Spare{Device: nameOf(device), Disk: nameOf(device), Partition: int(number(device, "partition"))}
	if below := entries(device + "/slaves"); len(below) == 1 && isLogicalVolume(device) {
		physical, err := filepath.EvalSymlinks(below[0])
		if err != nil || isLogicalVolume(physical) { // a thin pool
			return s
		}
		free, around := sizeOf(physical), spareAround(physical)
		for _, volume := range entries(physical + "/holders") {
			free -= sizeOf(volume)
		}
		s.Disk, s.ElsewhereBytes = around.Disk, max(free, 0)+around.AfterBytes+around.ElsewhereBytes
	}
	if s.Partition == 0 {
		return s
	}
	disk, start := filepath.Dir(device), number(device, "start")*sectorBytes
	free, next, logical := sizeOf(disk), sizeOf(disk), false
	for _, other := range entries(disk) {
		if number(other, "partition") == 0 {
			continue
		}
		free -= sizeOf(other)
		if at := number(other, "start") * sectorBytes; at > start {
			next = min(next, at)
		}
		// The kernel shows only the first block of an extended partition, which would have to grow first.
		logical = logical || s.Partition > 4 && number(other, "partition") <= 4 && sizeOf(other) <= 4096
	}
	if !logical {
		s.AfterBytes = max(next-start-sizeOf(device), 0)
	}
	s.Disk, s.ElsewhereBytes = nameOf(disk), max(free-s.AfterBytes, 0)
	return s
}

func nameOf(device string) string {
	if name := attribute(device, "dm/name"); name != "" {
		return "/dev/mapper/" + name
	}
	return "/dev/" + strings.ReplaceAll(filepath.Base(device), "!", "/")
}

func sizeOf(device string) int64 { return number(device, "size") * sectorBytes }

func number(device, name string) int64 {
	n, _ := strconv.ParseInt(attribute(device, name), 10, 64) //nolint:errcheck // the device has no such attribute
	return n
}

func attribute(device, name string) string {
	text, _ := os.ReadFile(filepath.Join(device, name)) //nolint:errcheck // the device has no such attribute
	return strings.TrimSpace(string(text))
}

func entries(folder string) (paths []string) {
	list, _ := os.ReadDir(folder) //nolint:errcheck // then it has none
	for _, e := range list {
		paths = append(paths, filepath.Join(folder, e.Name()))
	}
	return paths
}
