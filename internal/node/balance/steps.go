package balance

import (
	"fmt"
	"path/filepath"
	"strings"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/lib/shell"
)

// Steps are the ways to get at the spare room of a filesystem that is mounted on top. s may be nil.
func (s *Spare) Steps(f fsstats.Filesystem, top string) (steps []finding.Step) {
	if s == nil {
		return nil
	}
	grow := finding.Step{Device: f.Device.String(), Risk: finding.Safe, Grows: true, Text: "grows the filesystem while it is in use"}
	usable := 0.98 // of the new space; the rest is for metadata
	switch f.Type {
	case "ext4", "ext3":
		reserve := 0.05 // mkfs' default; statfs does not show it on a full disk
		if f.AvailableBytes > 0 {
			reserve = min(reserve, float64(f.FreeBytes-f.AvailableBytes)/float64(f.CapacityBytes))
		}
		grow.Command, usable = "resize2fs "+shell.Quote(s.Device), usable-reserve
	case "xfs":
		grow.Command = "xfs_growfs -d " + shell.Quote(top)
	case "btrfs":
		grow.Command = fmt.Sprintf("btrfs filesystem resize %d:max %s", s.DeviceID, shell.Quote(top))
	}
	if grow.Bytes = int64(usable * float64(s.InDeviceBytes+s.AfterBytes)); grow.Bytes > 0 && grow.Command != "" {
		if s.AfterBytes > 0 { // growpart needs temporary files, and /tmp may be on the full disk
			grow.Command = fmt.Sprintf("TMPDIR=/dev/shm growpart %s %d && %s", shell.Quote(s.Disk), s.Partition, grow.Command)
			grow.Text = "grows the partition and the filesystem while they are in use"
		}
		if f.InodesTotal != nil { // they grow in proportion
			grow.Inodes = int64(float64(*f.InodesTotal) * float64(grow.Bytes) / float64(f.CapacityBytes))
		}
		steps = append(steps, grow)
	}
	if len(steps) == 0 || s.ElsewhereBytes > 0 {
		text := "shows the partitions: make one in the unallocated space, and move data there"
		if strings.HasPrefix(s.Device, "/dev/mapper/") {
			text = "shows the volumes: if `vgs` reports free space, `lvextend -r` grows this one"
		}
		steps = append(steps, finding.Step{Device: grow.Device, Bytes: max(s.ElsewhereBytes, s.AfterBytes), Risk: finding.Ask, Command: "lsblk " + shell.Quote(s.Disk), Text: text})
	}
	return steps
}

// Step lists the hidden files through a read-only bind mount that no other process sees.
func (h Hidden) Step(device string) finding.Step {
	folder := filepath.Join("/mnt", strings.TrimPrefix(h.Mountpoint, h.Parent))
	script := "mount --bind -o ro " + shell.Quote(h.Parent) + " /mnt && du -xh -d 2 " + shell.Quote(folder)
	return finding.Step{
		Device: device, Bytes: h.Bytes, Inodes: h.Inodes, Risk: finding.Ask, Command: "unshare -m sh -c " + shell.Quote(script),
		Text: "shows the hidden data, and changes nothing: if it is a spare copy, mount without `-o ro` and delete it",
	}
}
