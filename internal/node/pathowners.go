package node

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/writes"
	"github.com/cleave-cri/cleave/internal/lib/process"
	"github.com/cleave-cri/cleave/internal/node/owners"
)

// OwnersOf says whose some files and folders of the host are: by the ledger's folders, or else by who has them open, or
// has mounted them. It needs no figures. With the zero State it knows only processes.
func (s *State) OwnersOf(ctx context.Context, paths []string) map[string]string {
	out, spots := map[string]string{}, make([]fsstats.Spot, len(paths))
	for i, path := range paths {
		spots[i] = s.Host.Mounts.Locate(path)
		if pod, ok := s.Host.OnlyMounter(path); ok {
			out[path] = "a hostPath of " + pod.String()
		}
	}
	for path, opener := range openers(ctx, paths) {
		out[path] = "open in " + s.nameOf(opener)
	}
	entries := slices.SortedStableFunc(slices.Values(s.Ledger), func(a, b Entry) int { return len(a.Folder) - len(b.Folder) }) // the innermost last
	for _, e := range entries {
		if e.Class == "" || e.Folder == "" || e.Class == ClassOpen || e.Key.Kind == owners.Writer || len(s.Host.Mounts) == 0 {
			continue
		}
		folder, name := s.Host.Mounts.Locate(e.Folder), e.Owner.String()
		if e.Owner.UID != "" {
			name = "pod " + name
		}
		for i, spot := range spots {
			if spot.Within(folder) {
				out[paths[i]] = name
			}
		}
	}
	return out
}

// OnlyMounter is the pod that has a path in a hostPath which neither another pod nor the system uses.
func (h Host) OnlyMounter(path string) (_ Owner, ok bool) {
	mounters := h.MountersOf(path)
	own := func(p HostPath) bool { return !h.Disk(p.Spot.Device).Shared(p.Path) }
	if len(mounters) == 0 || !own(mounters[0]) || slices.ContainsFunc(mounters, func(p HostPath) bool { return p.Pod != mounters[0].Pod && own(p) }) {
		return Owner{}, false
	}
	return mounters[0].Pod, true
}

// NameOfProcess names the pod or the service that a process belongs to.
func (s *State) NameOfProcess(pid int) string { return s.nameOf(writes.WriterOf(pid)) }

// nameOf names a process by its pod if it has one.
func (s *State) nameOf(w writes.Writer) string {
	if pod := podsByID(&survey{workloads: s.Workloads})[w.Container]; pod != nil && w.Container != "" {
		return "pod " + pod.String()
	}
	return hostOwner(w).Name
}

// openers returns a process for each of some files that is open. A container sees a file under another path, so they
// are compared by inode, but only if their names are the same: any other may be on a filesystem that hangs.
func openers(ctx context.Context, paths []string) map[string]writes.Writer {
	out, named, files := map[string]writes.Writer{}, map[string][]string{}, map[string]os.FileInfo{}
	for _, path := range paths {
		if info, err := os.Lstat(path); err == nil && info.Mode().IsRegular() {
			named[info.Name()], files[path] = append(named[info.Name()], path), info
		}
	}
	for _, name := range process.NamesIn("/proc", -1) {
		pid, err := strconv.Atoi(name)
		if err != nil || len(files) == 0 || ctx.Err() != nil {
			continue
		}
		fds := "/proc/" + name + "/fd/"
		for _, fd := range process.NamesIn(fds, -1) {
			target, _ := os.Readlink(fds + fd) //nolint:errcheck // it was closed
			for _, path := range named[filepath.Base(target)] {
				if info, err := os.Stat(fds + fd); err == nil && os.SameFile(info, files[path]) {
					out[path] = cmp.Or(writes.WriterOf(pid), out[path]) // one that has just ended must not hide the others
				}
			}
		}
	}
	return out
}
