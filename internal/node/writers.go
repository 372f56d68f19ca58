package node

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

	"github.com/cleave-cri/cleave/fsstats/hint"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/node/owners"
	"github.com/cleave-cri/cleave/internal/process"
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

// writers finds out from kernel counters which containers may have written, and
// which processes they have. Its methods may be called from several goroutines.
type writers struct {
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
	volumes map[string][]Owner
	// hints are the last hints, by container; guarded by mu.
	hints map[string]lastHint
	// layers are writable layers, by container; guarded by mu.
	layers map[string]walkedLayer
}

// walkedLayer is a container's writable layer.
type walkedLayer struct {
	folder  string
	created time.Time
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

func newWriters() *writers {
	return &writers{cgroups: process.Cgroups{Mount: cgroupRoot, Proc: "/proc"}, groups: map[string]group{}, pods: map[string][]string{}, hints: map[string]lastHint{}}
}

// set sets the running containers, with the first process of each, and their pods.
// Known cgroups are not looked up again.
func (w *writers) set(pids map[string]int, pods map[string][]string) {
	w.mu.Lock()
	known := w.groups
	w.mu.Unlock()
	groups := make(map[string]group, len(pids))
	for id, pid := range pids {
		if g, ok := known[id]; ok && g.pid == pid {
			groups[id] = g
			continue
		}
		if g, ok := w.find(pid); ok {
			groups[id] = g
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.groups, w.pods = groups, pods
	maps.DeleteFunc(w.hints, func(id string, _ lastHint) bool {
		_, runs := groups[id]
		return !runs
	})
}

// find finds the cgroup of a process that has not ended.
func (w *writers) find(pid int) (group, bool) {
	c, ok := w.cgroups.Of(pid)
	return group{c, pid}, ok
}

// written is the index's hint whether a container has written, or any container of a pod, or of the pods that have a
// local volume mounted.
func (w *writers) written(kind index.Kind, id string) (counter uint64, ok bool) {
	var containers []string
	w.mu.Lock()
	switch kind {
	case owners.Container, owners.Sandbox:
		containers = []string{id}
	case owners.Pod:
		containers = w.pods[id]
	case owners.Volume:
		for _, pod := range w.volumes[id] {
			containers = append(containers, w.pods[pod.UID]...)
		}
	}
	w.mu.Unlock()
	for _, c := range containers {
		n, known := w.hint(c)
		counter, ok = counter+n, ok || known
	}
	return counter, ok
}

// setVolumes sets the local volumes.
func (w *writers) setVolumes(list []*volume) {
	volumes := make(map[string][]Owner, len(list))
	for _, v := range list {
		volumes[v.path] = v.writers
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.volumes = volumes
}

// hint changes when a container may have written something. The kernel counts bytes only when they
// get to the disk, seconds later; a new container writes much, so that for it each second counts.
func (w *writers) hint(id string) (counter uint64, ok bool) {
	counter, ok = w.counted(id)
	w.mu.Lock()
	defer w.mu.Unlock()
	if age := time.Since(w.layers[id].created); age >= 0 {
		counter += uint64(min(age, newFor) / time.Second)
		ok = ok || age < newFor
	}
	return counter, ok
}

// counted is the kernel's count of what a container has written.
func (w *writers) counted(id string) (counter uint64, ok bool) {
	w.mu.Lock()
	g, there := w.groups[id]
	last, strays := w.hints[id], w.strays[id]
	w.mu.Unlock()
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
		counter, ok = hint.OfProcesses(w.processesOf(id))
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.hints[id] = lastHint{counter, ok, time.Now()}
	return counter, ok
}

// setLayers sets the folders of the writable layers that are walked, by container.
func (w *writers) setLayers(layers map[string]walkedLayer) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.layers = layers
}

// writing is the index's hint which files of its layer a container has open for
// writing (proc_pid_fd(5), proc_pid_fdinfo(5)). For a file in a volume, the same
// path in the layer does not exist, or is covered by the volume.
func (w *writers) writing(kind index.Kind, id string) (paths []string) {
	if kind != owners.Container {
		return nil
	}
	w.mu.Lock()
	layer := w.layers[id].folder
	w.mu.Unlock()
	if layer == "" {
		return nil
	}
	left := maxWriting
	for _, pid := range w.processesOf(id) {
		folder := filepath.Join(w.cgroups.Proc, strconv.Itoa(pid))
		names := namesIn(filepath.Join(folder, "fd"), left)
		for _, fd := range names {
			file, err := os.Readlink(filepath.Join(folder, "fd", fd))
			if err != nil || !filepath.IsAbs(file) || strings.HasSuffix(file, " (deleted)") {
				continue
			}
			if path := filepath.Join(layer, file); w.opensToWrite(folder, fd) && !slices.Contains(paths, path) {
				paths = append(paths, path)
			}
		}
		if left -= len(names); left <= 0 {
			break
		}
	}
	return paths
}

func (w *writers) opensToWrite(process, fd string) bool {
	content, err := os.ReadFile(filepath.Join(process, "fdinfo", fd))
	if err != nil {
		return false
	}
	_, rest, _ := strings.Cut("\n"+string(content), "\nflags:")
	line, _, _ := strings.Cut(rest, "\n")
	flags, err := strconv.ParseUint(strings.TrimSpace(line), 8, 64)
	return err == nil && flags&syscall.O_ACCMODE != syscall.O_RDONLY
}

// namesIn lists some of the entries of a process's folder; none if it has ended.
func namesIn(folder string, most int) []string {
	f, err := os.Open(folder)
	if err != nil {
		return nil
	}
	defer f.Close()                  //nolint:errcheck // only read
	names, _ := f.Readdirnames(most) //nolint:errcheck // then there are none
	return names
}

// firstOf is the first process of a running container.
func (w *writers) firstOf(id string) (pid int, ok bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	g, ok := w.groups[id]
	return g.pid, ok
}

// processesOf lists the processes of a running container.
func (w *writers) processesOf(id string) []int {
	w.mu.Lock()
	g, there := w.groups[id]
	w.mu.Unlock()
	if !there {
		return nil
	}
	return append(w.processesIn(g), w.straysOf(id)...)
}

// processesIn lists the processes of a cgroup and of those below it.
func (w *writers) processesIn(g group) (pids []int) {
	if g.Folder == "" {
		return w.descendants(g.pid)
	}
	for folders := []string{g.Folder}; len(folders) > 0 && len(pids) <= maxProcesses; folders = folders[1:] {
		pids = append(pids, hint.Processes(folders[0])...)
		// A cgroup has a link for each one below it, and two more. Listing its files takes longer than all else.
		var st syscall.Stat_t
		if syscall.Stat(folders[0], &st) != nil || st.Nlink == 2 {
			continue
		}
		below, _ := foldersIn(folders[0]) //nolint:errcheck // it was removed meanwhile, or has too many to search them all
		for _, name := range below {
			folders = append(folders, filepath.Join(folders[0], name))
		}
	}
	return pids[:min(len(pids), maxProcesses)]
}

// descendants lists a process with all its descendants (proc_pid_task(5),
// children).
func (w *writers) descendants(pid int) []int {
	pids := []int{pid}
	for i := 0; i < len(pids) && len(pids) < maxProcesses; i++ {
		tasks, err := filepath.Glob(filepath.Join(w.cgroups.Proc, strconv.Itoa(pids[i]), "task", "*", "children"))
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
