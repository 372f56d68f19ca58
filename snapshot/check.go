package snapshot

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/doctor"
)

// testedFrom and testedTo are the minor versions of containerd 2 that cleave is tested with, as in
// docs/compatibility.md.
const testedFrom, testedTo = 1, 4

// Checks are about containerd and its store.
func (s *Store) Checks() []doctor.Check {
	return []doctor.Check{
		{Name: "containerd version", Run: s.checkVersion},
		{Name: "snapshotter roots", Run: s.checkRoots},
		{Name: "one snapshotter", Run: s.checkOneSnapshotter},
	}
}

func (s *Store) checkVersion(ctx context.Context) doctor.Result {
	version, err := s.Version(ctx)
	if err != nil {
		return doctor.Failed(err.Error(), "start containerd, or set runtime.endpoint to its socket")
	}
	return judgeVersion(version)
}

func judgeVersion(version string) doctor.Result {
	var major, minor int
	_, err := fmt.Sscanf(strings.TrimPrefix(version, "v"), "%d.%d", &major, &minor)
	switch {
	case err == nil && major == 2 && minor >= testedFrom && minor <= testedTo:
		return doctor.Passed("containerd %s", version)
	case err == nil && major == 1 && minor == 7:
		return doctor.Passed("containerd %s; only the split snapshotter needs 2.%d or newer", version, testedFrom)
	case err == nil && major < 2:
		return doctor.Warned(version+": "+LayersOnly.Lacks(), "upgrade containerd to 1.7 or newer; the commands that only look work without that")
	default:
		return doctor.Warned(fmt.Sprintf("containerd %s: cleave is tested with 1.7 and 2.%d to 2.%d", version, testedFrom, testedTo), "calls are still forwarded, but the figures of `cleave status` may be wrong")
	}
}

// unreadable is the result for a store that could not be read completely.
func unreadable(inv Inventory, err error) doctor.Result {
	if errors.Is(err, ErrUnread) {
		return doctor.Failed(err.Error(), "start the process of snapshotter "+strings.Join(inv.Unread, ", ")+" (for the split one: `cleave snapshotter`)")
	}
	return doctor.Failed(err.Error(), "start containerd, or set runtime.endpoint to its socket")
}

// checkRoots looks for snapshotters whose root does not exist: the kubelet's pod
// statistics fail on such a path (CTD-4).
func (s *Store) checkRoots(ctx context.Context) doctor.Result {
	inv, err := s.Inventory(ctx)
	if err != nil {
		return unreadable(inv, err)
	}
	var names []string
	for _, sn := range inv.Snapshotters {
		if !inUse(inv, sn.Name) {
			continue
		}
		if sn.Root == "" {
			return doctor.Warned("snapshotter "+sn.Name+" does not say where its data is",
				"set exports.root of the proxy plugin in containerd's configuration to an existing folder")
		}
		if _, err := os.Stat(sn.Root); err != nil {
			return doctor.Failed(fmt.Sprintf("snapshotter %s names a folder that can't be looked at: %v", sn.Name, err),
				"set exports.root of the plugin in containerd's configuration to an existing folder")
		}
		names = append(names, sn.Name+" at "+sn.Root)
	}
	if len(names) == 0 {
		return doctor.Passed("no snapshotter is in use yet")
	}
	return doctor.Passed("%s", strings.Join(names, ", "))
}

func inUse(inv Inventory, snapshotter string) bool {
	return slices.ContainsFunc(inv.Layers, func(l Layer) bool { return l.Snapshotter == snapshotter && l.Namespace == "" })
}

// checkOneSnapshotter looks for containers on different snapshotters: containerd
// reports those outside the default one as empty (CTD-14).
func (s *Store) checkOneSnapshotter(ctx context.Context) doctor.Result {
	inv, err := s.Inventory(ctx)
	if err != nil {
		return unreadable(inv, err)
	}
	counts := map[string]int{}
	for _, l := range inv.Layers {
		if l.Class == Container || l.Class == Sandbox {
			counts[l.Snapshotter]++
		}
	}
	if len(counts) <= 1 {
		return doctor.Passed("all containers use one snapshotter")
	}
	var uses []string
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		uses = append(uses, fmt.Sprintf("%d on %s", counts[name], name))
	}
	return doctor.Warned(fmt.Sprintf("containers use %d snapshotters: %s", len(counts), strings.Join(uses, ", ")),
		"recreate the pods that are older than the last change of snapshotter; if containerd's runtimes name different snapshotters, give them one first")
}
