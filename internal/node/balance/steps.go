package balance

import (
	"fmt"
	"path/filepath"
	"strings"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/assessment/fix"
	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// Steps are the ways to get at the spare room of a filesystem that is mounted on top. s may be nil.
func (s *Spare) Steps(f fsstats.Filesystem, top string) (steps []finding.Step) {
	if s == nil {
		return nil
	}
	ask := finding.Step{Device: f.Device.String(), Risk: finding.Ask, Bytes: max(s.ElsewhereBytes, s.AfterBytes)}
	if s.Volume != nil {
		ask.Bytes += s.Volume.SpareBytes()
	}
	if s.Volume != nil && isClaim(top) { // its driver keeps its own record of the size
		ask.Text = "raise the storage request of the claim on " + termtext.Name(s.Device) + ": its driver then grows the volume"
		return []finding.Step{ask}
	}
	grow, extends := s.growStep(f, top)
	if grow.Command != "" {
		steps = append(steps, grow)
	}
	switch {
	case s.Volume != nil && !extends && (s.Volume.ExtentBytes == 0 || s.Volume.SpareBytes() > 0):
		ask.Command, ask.Text = s.Volume.Inspect()
	case s.Volume != nil && s.ElsewhereBytes > 0:
		ask.Bytes = s.ElsewhereBytes
		ask.Command = "lsblk " + shell.Quote(s.Disk)
		ask.Text = "shows the partitions: make one in the unallocated space, add it with `vgextend`, and ask again"
	case len(steps) == 0 || s.ElsewhereBytes > 0:
		ask.Command = "lsblk " + shell.Quote(s.Disk)
		ask.Text = "shows the partitions: make one in the unallocated space, and move data there"
	default:
		return steps
	}
	return append(steps, ask)
}

// isClaim reports whether the kubelet has had a CSI driver mount a path.
func isClaim(path string) bool {
	return strings.Contains(path, "/volumes/kubernetes.io~csi/") || strings.Contains(path, "/plugins/kubernetes.io/csi/")
}

// growStep returns the step that grows the filesystem and what is below it; zero if there is none. extends says that the
// step grows a logical volume.
func (s *Spare) growStep(f fsstats.Filesystem, top string) (_ finding.Step, extends bool) {
	command, usable := s.growFilesystem(f, top)
	if command == "" {
		return finding.Step{}, false
	}
	step := finding.Step{Device: f.Device.String(), Command: command, Risk: finding.Safe, Grows: true, Text: "grows the filesystem while it is in use"}
	added := s.InDeviceBytes + s.AfterBytes
	if s.AfterBytes > 0 {
		step.Command = fix.GrowPartition(s.Disk, s.Partition) + " && " + command
		step.Text = "grows the partition and the filesystem while they are in use"
	}
	if s.Volume != nil {
		if f.Type != "btrfs" { // `lvextend -r` grows the others itself
			command = ""
		}
		if extend, bytes := s.Volume.Extend(command); extend != "" {
			step.Command, step.Text = extend, "grows the volume and the filesystem while they are in use"
			added += bytes
			extends = true
		}
	}
	step.Bytes = int64(usable * float64(added))
	if step.Bytes <= 0 {
		return finding.Step{}, false
	}
	if f.InodesTotal != nil { // they grow in proportion
		step.Inodes = int64(float64(*f.InodesTotal) * float64(step.Bytes) / float64(f.CapacityBytes))
	}
	return step, extends
}

// growFilesystem returns the command that makes a filesystem fill its device, or "", and the share of the new space that
// becomes available.
func (s *Spare) growFilesystem(f fsstats.Filesystem, top string) (command string, usable float64) {
	usable = 0.98 // the rest is for metadata
	switch f.Type {
	case "ext4", "ext3":
		reserve := 0.05 // mkfs' default; statfs does not show it on a full disk
		if f.AvailableBytes > 0 {
			reserve = min(reserve, float64(f.FreeBytes-f.AvailableBytes)/float64(f.CapacityBytes))
		}
		return "resize2fs " + shell.Quote(s.Device), usable - reserve
	case "xfs":
		return "xfs_growfs -d " + shell.Quote(top), usable
	case "btrfs":
		return fmt.Sprintf("btrfs filesystem resize %d:max %s", s.DeviceID, shell.Quote(top)), usable
	}
	return "", 0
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
