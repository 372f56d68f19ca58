// Package tasks knows the processes of running containers, and from the kernel's counters which of them may have written.
// The usage index takes its hints from here.
package tasks

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/hint"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/lib/process"
	"github.com/cleave-cri/cleave/internal/node/owners"
)

const (
	// maxWriting is how many open files of one container are examined for
	// writable ones.
	maxWriting = 256
	// cgroupRoot is where cgroups are mounted.
	cgroupRoot = "/sys/fs/cgroup"
	// maxProcesses is how many processes of one container are examined: a
	// container with more forks without end.
	maxProcesses = 4096
	// hintAge is how long a hint may be reused: a container's hint is requested
	// for itself and for its pod.
	hintAge = 500 * time.Millisecond
)

// Table has the running containers. Its methods may be called from several goroutines.
type Table struct {
	cgroups process.Cgroups

	mu sync.Mutex
	// groups are the cgroups of running containers, by ID; guarded by mu.
	groups map[string]group
	// strays are their further cgroups as of straysAt, and sandboxes has a container of each sandbox; guarded by mu.
	strays    map[string][]stray
	straysAt  time.Time
	sandboxes map[string]string
	// pods are the containers of each pod, by UID; guarded by mu.
	pods map[string][]string
	// volumes are the pods that may write to each local volume, by its path; guarded by mu.
	volumes map[string][]string
	// hints are the last hints, by container; guarded by mu.
	hints map[string]lastHint
	// layers are writable layers, by container; guarded by mu.
	layers map[string]Layer
}

// Layer is a container's writable layer.
type Layer struct {
	Folder  string
	Created time.Time
}

// newFor is how long a container is new.
const newFor = 30 * time.Second

// group is a container's cgroup.
type group struct {
	process.Cgroup
	pid int // its first process
}

type lastHint struct {
	counter uint64
	ok      bool
	at      time.Time
}

// New returns an empty table.
func New() *Table {
	return &Table{cgroups: process.Cgroups{Mount: cgroupRoot, Proc: "/proc"}, groups: map[string]group{}, pods: map[string][]string{}, hints: map[string]lastHint{}}
}

// Set sets the running containers, with the first process of each, and their pods.
// Known cgroups are not looked up again.
func (t *Table) Set(pids map[string]int, pods map[string][]string) {
	t.mu.Lock()
	known := t.groups
	t.mu.Unlock()
	groups := make(map[string]group, len(pids))
	for id, pid := range pids {
		if g, ok := known[id]; ok && g.pid == pid {
			groups[id] = g
			continue
		}
		if g, ok := t.find(pid); ok {
			groups[id] = g
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.groups, t.pods = groups, pods
	maps.DeleteFunc(t.hints, func(id string, _ lastHint) bool {
		_, runs := groups[id]
		return !runs
	})
}

// find finds the cgroup of a process that has not ended.
func (t *Table) find(pid int) (group, bool) {
	c, ok := t.cgroups.Of(pid)
	return group{c, pid}, ok
}

// Written is the index's hint whether a container has written, or any container of a pod, or of the pods that have a
// local volume mounted.
func (t *Table) Written(kind index.Kind, id string) (counter uint64, ok bool) {
	var containers []string
	t.mu.Lock()
	switch kind {
	case owners.Container, owners.Sandbox:
		containers = []string{id}
	case owners.Pod:
		containers = t.pods[id]
	case owners.Volume:
		for _, pod := range t.volumes[id] {
			containers = append(containers, t.pods[pod]...)
		}
	}
	t.mu.Unlock()
	for _, c := range containers {
		n, known := t.hint(c)
		counter, ok = counter+n, ok || known
	}
	return counter, ok
}

// SetVolumes sets the UIDs of the pods that may write to each local volume, by its path.
func (t *Table) SetVolumes(volumes map[string][]string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.volumes = volumes
}

// hint changes when a container may have written something. The kernel counts bytes only when they
// get to the disk, seconds later; a new container writes much, so that for it each second counts.
func (t *Table) hint(id string) (counter uint64, ok bool) {
	counter, ok = t.counted(id)
	t.mu.Lock()
	defer t.mu.Unlock()
	if age := time.Since(t.layers[id].Created); age >= 0 {
		counter += uint64(min(age, newFor) / time.Second)
		ok = ok || age < newFor
	}
	return counter, ok
}

// counted is the kernel's count of what a container has written.
func (t *Table) counted(id string) (counter uint64, ok bool) {
	t.mu.Lock()
	g, there := t.groups[id]
	last, strays := t.hints[id], t.strays[id]
	t.mu.Unlock()
	switch {
	case !there:
		return 0, false
	case !last.at.IsZero() && time.Since(last.at) < hintAge:
		return last.counter, last.ok
	case g.Unified:
		counter, ok = hint.OfCgroup(g.Folder)
		for _, s := range strays {
			if s.Unified {
				n, _ := hint.OfCgroup(s.Folder)
				counter += n
			}
		}
	default:
		counter, ok = hint.OfProcesses(t.processesOf(id))
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.hints[id] = lastHint{counter, ok, time.Now()}
	return counter, ok
}

// SetLayers sets the folders of the writable layers that are walked, by container.
func (t *Table) SetLayers(layers map[string]Layer) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.layers = layers
}

// Writing is the index's hint which files of its layer a container has open for
// writing (proc_pid_fd(5), proc_pid_fdinfo(5)). For a file in a volume, the same
// path in the layer does not exist, or is covered by the volume.
func (t *Table) Writing(kind index.Kind, id string) (paths []string) {
	if kind != owners.Container {
		return nil
	}
	t.mu.Lock()
	layer := t.layers[id].Folder
	t.mu.Unlock()
	if layer == "" {
		return nil
	}
	left := maxWriting
	for _, pid := range t.processesOf(id) {
		folder := filepath.Join(t.cgroups.Proc, strconv.Itoa(pid))
		names := process.NamesIn(filepath.Join(folder, "fd"), left)
		for _, fd := range names {
			file, err := os.Readlink(filepath.Join(folder, "fd", fd))
			if err != nil || !filepath.IsAbs(file) || strings.HasSuffix(file, " (deleted)") {
				continue
			}
			if path := filepath.Join(layer, file); t.opensToWrite(folder, fd) && !slices.Contains(paths, path) {
				paths = append(paths, path)
			}
		}
		if left -= len(names); left <= 0 {
			break
		}
	}
	return paths
}

func (t *Table) opensToWrite(process, fd string) bool {
	content, err := os.ReadFile(filepath.Join(process, "fdinfo", fd))
	if err != nil {
		return false
	}
	_, rest, _ := strings.Cut("\n"+string(content), "\nflags:")
	line, _, _ := strings.Cut(rest, "\n")
	flags, err := strconv.ParseUint(strings.TrimSpace(line), 8, 64)
	return err == nil && flags&syscall.O_ACCMODE != syscall.O_RDONLY
}

// FirstOf is the first process of a running container.
func (t *Table) FirstOf(id string) (pid int, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	g, ok := t.groups[id]
	return g.pid, ok
}

// Processes lists the processes of a running container, including those outside its cgroup.
func (t *Table) Processes(id string) []int {
	t.findStrays()
	return t.processesOf(id)
}

// processesOf is Processes without a new search for strays.
func (t *Table) processesOf(id string) []int {
	t.mu.Lock()
	g, there := t.groups[id]
	t.mu.Unlock()
	if !there {
		return nil
	}
	return append(t.processesIn(g), t.straysOf(id)...)
}

// processesIn lists the processes of a cgroup and of those below it.
func (t *Table) processesIn(g group) (pids []int) {
	if g.Folder == "" {
		return t.descendants(g.pid)
	}
	for folders := []string{g.Folder}; len(folders) > 0 && len(pids) <= maxProcesses; folders = folders[1:] {
		pids = append(pids, hint.Processes(folders[0])...)
		// A cgroup has a link for each one below it, and two more. Listing its files takes longer than all else.
		var st syscall.Stat_t
		if syscall.Stat(folders[0], &st) != nil || st.Nlink == 2 {
			continue
		}
		below, _ := fsstats.FoldersIn(folders[0]) //nolint:errcheck // it was removed meanwhile, or has too many to search them all
		for _, name := range below {
			folders = append(folders, filepath.Join(folders[0], name))
		}
	}
	return pids[:min(len(pids), maxProcesses)]
}

// descendants lists a process with all its descendants (proc_pid_task(5),
// children).
func (t *Table) descendants(pid int) []int {
	pids := []int{pid}
	for i := 0; i < len(pids) && len(pids) < maxProcesses; i++ {
		tasks, err := filepath.Glob(filepath.Join(t.cgroups.Proc, strconv.Itoa(pids[i]), "task", "*", "children"))
		if err != nil {
			break
		}
		for _, path := range tasks {
			if content, err := os.ReadFile(path); err == nil {
				pids = append(pids, numbers(content)...)
			}
		}
	}
	return pids[:min(len(pids), maxProcesses)]
}

func numbers(content []byte) (out []int) {
	for _, word := range strings.Fields(string(content)) {
		if n, err := strconv.Atoi(word); err == nil && n > 0 {
			out = append(out, n)
		}
	}
	return out
}
