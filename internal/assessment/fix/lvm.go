package fix

import (
	"fmt"
	"strings"

	"github.com/cleave-cri/cleave/internal/lib/shell"
)

// LogicalVolume is an LVM volume that has a filesystem, with the space that it could get.
type LogicalVolume struct {
	Group string `json:"group"`
	Name  string `json:"name"`
	// ExtentBytes is 0 if the group's metadata could not be read. All fields below are empty then.
	ExtentBytes int64 `json:"extentBytes,omitempty"`
	Bytes       int64 `json:"bytes,omitempty"`
	// FreeBytes is in the group's free extents.
	FreeBytes int64 `json:"freeBytes,omitempty"`
	// Growable are the physical volumes that do not fill their devices or disks.
	Growable []PhysicalVolume `json:"growable,omitempty"`
	// Pool is the name of its thin pool, if it has one. PoolBytes is the part of the pool that exceeds the sizes of its volumes.
	Pool      string `json:"pool,omitempty"`
	PoolBytes int64  `json:"poolBytes,omitempty"`
	// Alone says that the group has no other volume.
	Alone bool `json:"alone,omitempty"`
	// Extendable says that lvextend can use any free extent for it. That is not so for a striped volume or a RAID.
	Extendable bool `json:"extendable,omitempty"`
}

// PhysicalVolume is a device of a volume group that can grow.
type PhysicalVolume struct {
	Device string `json:"device"`
	// Disk and Partition are set if its partition has to grow first.
	Disk      string `json:"disk,omitempty"`
	Partition int    `json:"partition,omitempty"`
	// Bytes is what the group gains.
	Bytes int64 `json:"bytes"`
}

// GrowPartition is the command that extends a partition over the space that follows it. growpart needs temporary files, and
// /tmp may be on the full disk.
func GrowPartition(disk string, partition int) string {
	return fmt.Sprintf("TMPDIR=/dev/shm growpart %s %d", shell.Quote(disk), partition)
}

// SpareBytes is all the space that the volume could get.
func (v LogicalVolume) SpareBytes() int64 {
	sum := v.FreeBytes + v.PoolBytes
	for _, p := range v.Growable {
		sum += p.Bytes
	}
	return sum
}

// Extend returns a command that grows the volume and its filesystem, and the bytes that it adds to the volume. The command
// is empty if there is none. growFilesystem is the command for a filesystem that `lvextend -r` can't grow; otherwise empty.
//
// A linear volume that is alone in its group gets all the space. Any other is doubled at most: the rest may be meant for
// other volumes, and a filesystem can't give it back while it is mounted.
func (v LogicalVolume) Extend(growFilesystem string) (command string, bytes int64) {
	if !v.Extendable {
		return "", 0
	}
	takesAll := v.Pool == "" && (v.Alone || v.SpareBytes() <= v.Bytes)
	bytes = v.SpareBytes()
	if v.Pool != "" { // the pool's metadata may grow with it
		bytes -= (bytes - v.PoolBytes) / 10
	}
	if !takesAll {
		bytes = min(bytes, v.Bytes)
	}
	bytes -= bytes % v.ExtentBytes
	if bytes <= 0 {
		return "", 0
	}

	// Without -An LVM first archives its metadata in /etc, and gives up if that disk is full. The backup follows at the end.
	var commands []string
	if bytes > v.FreeBytes+v.PoolBytes {
		commands = v.growPhysicalVolumes()
	}
	if missing := bytes - v.PoolBytes; v.Pool != "" && missing > 0 { // the pool is never promised more than it has
		commands = append(commands, fmt.Sprintf("lvextend -An -l +%d %s", missing/v.ExtentBytes, shell.Quote(v.Group+"/"+v.Pool)))
	}
	amount := fmt.Sprint(bytes / v.ExtentBytes)
	if takesAll {
		amount = "100%FREE"
	}
	arguments := "-An -l +" + amount + " " + shell.Quote(v.Group+"/"+v.Name)
	if growFilesystem == "" {
		commands = append(commands, "lvextend -r "+arguments)
	} else {
		commands = append(commands, "lvextend "+arguments, growFilesystem)
	}
	commands = append(commands, "vgcfgbackup "+shell.Quote(v.Group))
	return strings.Join(commands, " && "), bytes
}

// growPhysicalVolumes returns commands that write nothing to /etc. pvresize has no -An.
func (v LogicalVolume) growPhysicalVolumes() (commands []string) {
	for _, p := range v.Growable {
		if p.Partition > 0 {
			// A newer growpart runs pvresize itself. The empty variable keeps that one from writing to /etc.
			commands = append(commands, "LVM_SYSTEM_DIR= "+GrowPartition(p.Disk, p.Partition))
		}
		commands = append(commands, "pvresize --config 'backup{archive=0 backup=0}' "+shell.Quote(p.Device))
	}
	return commands
}

// Inspect returns a command that shows the group, and what to do then. It is for a volume that [LogicalVolume.Extend] has
// no command for.
func (v LogicalVolume) Inspect() (command, text string) {
	extend := "lvextend -r -L +SIZE " + shell.Quote(v.Group+"/"+v.Name)
	return "vgs " + shell.Quote(v.Group), "shows the free space of the volume group: `" + extend + "` adds it to this volume"
}
