package health

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment/finding/detect"
	"github.com/cleave-cri/cleave/internal/lib/process"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// mostMounts is how many mounts are kept: a privileged pod can make any number.
const mostMounts = 4096

// readMounts reads the runtime's mount table, or else this process's, without the mounts of containers. It keeps all options.
func (k *check) readMounts() {
	for _, pid := range []int{k.runtime.pid, 0} {
		k.mounts = nil
		err := fsstats.NewProber().Mounts(pid, func(m fsstats.Mount) {
			ofContainer := m.Type == "nsfs" || strings.Contains(m.Mountpoint, "/"+inventory.TaskFolder+"/")
			if !ofContainer && len(k.mounts) < mostMounts {
				k.mounts = append(k.mounts, m)
			}
		})
		if err == nil {
			return
		}
	}
}

// checkDisks examines the directories, and the filesystems and devices that they are on.
func (k *check) checkDisks(ctx context.Context) {
	all := k.examineAll(ctx)
	byDevice := map[fsstats.Device][]examined{}
	var devices []fsstats.Device
	for _, e := range all {
		device := e.mount.Device
		if e.mount.Mountpoint == "" {
			continue
		}
		if byDevice[device] == nil {
			devices = append(devices, device)
		}
		byDevice[device] = append(byDevice[device], e)
	}
	stalled := k.stalledDevices(ctx, devices)
	for _, device := range devices {
		fault := k.faultOf(byDevice[device], stalled[device])
		if !isFaulty(fault) {
			continue
		}
		fault.KernelLog = k.kernelLog(ctx, device, fault.Source)
		k.found.Disks = append(k.found.Disks, fault)
	}
	k.found.Directories = directoryFaults(all)
	k.found.NotMounted = k.notMounted(ctx, all)
	k.found.Freeze = k.findFreeze(ctx, all)
}

func isFaulty(d detect.DiskFault) bool {
	return d.Gone || d.IOError != "" || d.ReadOnly || d.Errors > 0 || !d.SilentSince.IsZero()
}

// faultOf describes one filesystem by its directories. stalledSince is zero unless its device completes no request.
func (k *check) faultOf(directories []examined, stalledSince time.Time) detect.DiskFault {
	mount := directories[0].mount
	fault := detect.DiskFault{Device: mount.Device.String(), Source: mount.Source, Type: mount.Type, Mountpoint: mount.Mountpoint, SilentSince: stalledSince}
	if tops := k.mounts.Tops(mount.Device); mount.Root != "/" && len(tops) > 0 { // people know a disk by its own mount point, not by a bind mount's
		fault.Mountpoint = tops[0]
	}
	for _, e := range directories {
		isUsed := !errors.Is(e.err, fs.ErrNotExist)
		fault.Essential = fault.Essential || e.essential && isUsed
		if fsstats.Failed(e.err) && fault.IOError == "" {
			fault.IOError = e.resolved + ": " + errors.Unwrap(e.err).Error()
		}
		// A device may only be busy, and its counters tell. A server has none.
		if silence, ok := errors.AsType[silenceError](e.err); ok && !mount.OnThisMachine() {
			fault.SilentSince = silence.since
		}
	}
	fault.Gone = isGone(mount.Device)
	if mount.Type == "ext4" {
		fault.Errors, fault.LastError = ext4Errors(mount.Device)
	}
	options := strings.Split(mount.Options, ",")
	if slices.Contains(options, "shutdown") && fault.IOError == "" {
		fault.IOError = "the kernel lists it as shut down"
	}
	// From Linux 6.15 on, ext4 stays listed as rw (fs/ext4/super.c: ext4_handle_error).
	stoppedWrites := slices.Contains(options, "emergency_ro")
	isReadOnly := options[0] == "ro"
	fault.AfterError = stoppedWrites || isReadOnly && fault.Errors > 0
	// Some hosts have a read-only root by design.
	fault.ReadOnly = fault.AfterError || isReadOnly && fault.Essential
	return fault
}

func sysfsOf(device fsstats.Device) string { return "/sys/dev/block/" + device.String() }

// isGone reports whether the kernel has removed a block device, or has set its size to nothing.
func isGone(device fsstats.Device) bool {
	if device.Major == 0 {
		return false
	}
	if _, err := os.Lstat(sysfsOf(device)); errors.Is(err, fs.ErrNotExist) {
		return len(process.NamesIn("/sys/dev/block", 1)) > 0 // otherwise this process is shown no devices at all
	}
	return readText(sysfsOf(device)+"/size") == "0"
}

// kernelName is what the kernel calls a block device in its log and in sysfs, such as dm-0; empty if that is unknown.
func kernelName(device fsstats.Device) string {
	target, err := os.Readlink(sysfsOf(device))
	if err != nil {
		return ""
	}
	return filepath.Base(target)
}

// ext4Errors returns how many errors the superblock has recorded, and when the last was (Documentation/admin-guide/ext4.rst).
func ext4Errors(device fsstats.Device) (count int, last time.Time) {
	directory := "/sys/fs/ext4/" + kernelName(device)
	count, err := strconv.Atoi(readText(directory + "/errors_count"))
	if err != nil || count == 0 {
		return 0, time.Time{}
	}
	seconds, _ := strconv.ParseInt(readText(directory+"/last_error_time"), 10, 64) //nolint:errcheck // then it was long ago
	return count, time.Unix(seconds, 0)
}
