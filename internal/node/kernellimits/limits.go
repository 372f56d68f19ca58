// Package kernellimits finds the limits of the kernel that give "no space left on device" on an empty disk, and who uses them up.
package kernellimits

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment/enospc"
)

func nearlyUsedUp(l enospc.Limit) bool { return l.Max > 0 && l.Used >= l.Max-l.Max/10 }

// heldBy adds up what some holders have.
func heldBy(l enospc.Limit, counts map[string]int64) enospc.Limit {
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		if l.Used += counts[name]; counts[name] > l.Held {
			l.Holder, l.Held = name, counts[name]
		}
	}
	return l
}

// Find returns those of which nine tenths are used. nameOf says whom a process belongs to. If ctx ends, the inotify
// watches of the remaining processes are not counted.
func Find(ctx context.Context, nameOf func(pid int) string) []enospc.Limit {
	keyUsers, _ := os.ReadFile("/proc/key-users") //nolint:errcheck // a kernel without keys
	all := slices.Concat(keys(string(keyUsers)), mounts(), inotify(ctx, nameOf))
	return slices.DeleteFunc(all, func(l enospc.Limit) bool { return !nearlyUsedUp(l) })
}

// lowest is the limit by the lowest of some sysctls. Its Max is 0 if none can be read.
func lowest(of enospc.Resource, sysctls ...string) enospc.Limit {
	l := enospc.Limit{Resource: of}
	for _, name := range sysctls {
		text, _ := os.ReadFile("/proc/sys/" + strings.ReplaceAll(name, ".", "/")) //nolint:errcheck // then it is no number
		if n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64); err == nil && (l.Sysctl == "" || n < l.Max) {
			l.Sysctl, l.Max = name, n
		}
	}
	return l
}

// keys reads /proc/key-users, as keyrings(7) describes it. runc makes a keyring for each container.
func keys(table string) (out []enospc.Limit) {
	for line := range strings.Lines(table) {
		var user, other uint64
		count, size := enospc.Limit{Resource: enospc.Keys, User: &user}, enospc.Limit{Resource: enospc.KeyBytes, User: &user}
		if _, err := fmt.Sscanf(line, "%d: %d %d/%d %d/%d %d/%d", &user, &other, &other, &other, &count.Used, &count.Max, &size.Used, &size.Max); err != nil {
			continue
		}
		prefix := "kernel.keys."
		if user == 0 {
			prefix += "root_"
		}
		count.Sysctl, size.Sysctl = prefix+"maxkeys", prefix+"maxbytes"
		out = append(out, count, size)
	}
	return out
}

// mounts counts those of the host's namespace, which each new container begins with. A leak piles them up on one mount point.
func mounts() []enospc.Limit {
	table, err := os.Open("/proc/1/mountinfo")
	if err != nil {
		return nil
	}
	defer table.Close() //nolint:errcheck // only read
	const mostPoints = 4096
	counts := map[string]int64{}
	_ = fsstats.ReadMounts(table, func(m fsstats.Mount) { //nolint:errcheck // then the count is a lower bound
		if len(counts) >= mostPoints && counts[m.Mountpoint] == 0 {
			m.Mountpoint = ""
		}
		counts[strings.Clone(m.Mountpoint)]++
	})
	return []enospc.Limit{heldBy(lowest(enospc.Mounts, "fs.mount-max"), counts)}
}
