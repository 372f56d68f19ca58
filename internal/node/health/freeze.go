package health

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment/finding/detect"
	"github.com/cleave-cri/cleave/internal/lib/process"
	"github.com/cleave-cri/cleave/internal/lib/wait"
)

// frozenAfter is for how long a thread has to wait. A snapshot of a volume freezes its filesystem for less.
const frozenAfter = time.Second

// findFreeze looks for a thread of the runtime or the kubelet that waits for a frozen filesystem. The kernel does not say
// which filesystems are frozen, and a write of cleave's own would wait too, beyond the reach of any signal.
func (k *check) findFreeze(ctx context.Context, all []examined) *detect.Freeze {
	writers := map[int]string{k.runtime.pid: k.found.Runtime.Name}
	if k.kubelet != nil {
		writers[k.kubelet.PID] = "the kubelet"
	}
	delete(writers, 0)
	for _, pid := range slices.Sorted(maps.Keys(writers)) {
		before := waitingThreads(pid)
		if len(before) == 0 || !wait.For(ctx, frozenAfter, nil) {
			continue
		}
		for thread, switches := range waitingThreads(pid) {
			if before[thread] == switches {
				return freezeOf(writers[pid], k.suspectMounts(pid, thread, all))
			}
		}
	}
	return nil
}

func freezeOf(process string, mounts []fsstats.Mount) *detect.Freeze {
	if len(mounts) == 0 {
		return nil
	}
	freeze := &detect.Freeze{Process: process}
	for _, m := range mounts {
		freeze.Suspects = append(freeze.Suspects, detect.Mount{Device: m.Device.String(), Source: m.Source, Mountpoint: m.Mountpoint})
	}
	return freeze
}

// mostThreads bounds the search in a process that leaks them.
const mostThreads = 2000

// waitingThreads returns the threads that wait to begin a write (fs/super.c: freeze_super), with their counts of context switches.
func waitingThreads(pid int) map[string]string {
	threads := map[string]string{}
	for _, thread := range process.NamesIn(procFile(pid, "task"), mostThreads) {
		waitsIn := readText(procFile(pid, "task", thread, "wchan"))
		if waitsIn != "percpu_rwsem_wait" && !strings.Contains(waitsIn, "sb_start_write") {
			continue
		}
		// Cgroups have a lock of the same kind.
		if strings.Contains(readText(procFile(pid, "task", thread, "stack")), "cgroup") {
			continue
		}
		if _, switches, ok := strings.Cut(readText(procFile(pid, "task", thread, "status")), "voluntary_ctxt_switches:"); ok {
			threads[thread] = switches
		}
	}
	return threads
}

// suspectMounts returns the filesystem of the file that a thread is writing to. If its call names a path instead, that is
// each filesystem that its process writes to and that can be frozen.
func (k *check) suspectMounts(pid int, thread string, all []examined) (mounts []fsstats.Mount) {
	if call := strings.Fields(readText(procFile(pid, "task", thread, "syscall"))); len(call) > 1 {
		descriptor, _ := strconv.ParseInt(call[1], 0, 32) //nolint:errcheck // then it is no descriptor
		file, err := os.Readlink(procFile(pid, "fd", strconv.FormatInt(descriptor, 10)))
		if err == nil && descriptor > 2 && filepath.IsAbs(file) {
			return []fsstats.Mount{k.mounts.Of(file)}
		}
	}
	for _, e := range all {
		isListed := slices.ContainsFunc(mounts, func(m fsstats.Mount) bool { return m.Device == e.mount.Device })
		writesThere := e.writer == pid || pid == k.runtime.pid && e.path == k.state.Folders.LogRoot
		if writesThere && e.mount.Type != "tmpfs" && !isListed {
			mounts = append(mounts, e.mount)
		}
	}
	return mounts
}
