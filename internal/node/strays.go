package node

import (
	"cmp"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/fsstats/orphan"
	"github.com/cleave-cri/cleave/fsstats/writes"
	"github.com/cleave-cri/cleave/internal/process"
)

// straysAge is how long a search for stray cgroups is reused: all containers are asked for in a row.
const straysAge = time.Second

// stray is a cgroup outside a container's own that has processes of it. On cgroup v2 a privileged container sees the
// node's cgroups, so Docker in Docker makes those of its containers at the top.
type stray struct {
	group
	// owner is the container or sandbox that has their PID namespace. The cgroup may have others' processes, too.
	owner string
}

// setSandboxes chooses for each sandbox the container that gets the strays of a shared PID namespace: the oldest that runs.
func (w *writers) setSandboxes(containers []Container) {
	oldest := map[string]string{}
	created := map[string]time.Time{}
	for _, c := range containers {
		if at, ok := created[c.SandboxID]; c.Running && (!ok || c.CreatedAt.Before(at)) {
			oldest[c.SandboxID], created[c.SandboxID] = c.ID, c.CreatedAt
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.sandboxes = oldest
}

// findStrays looks at all processes of the node, unless it has just done so.
func (w *writers) findStrays() {
	w.mu.Lock()
	groups, sandboxes, fresh := w.groups, w.sandboxes, time.Since(w.straysAt) < straysAge
	w.mu.Unlock()
	if fresh || len(groups) == 0 {
		return
	}
	all, _ := orphan.AllProcesses() //nolint:errcheck // then none is found
	listed := map[int]bool{}
	for _, g := range groups {
		for _, pid := range w.processesIn(g) {
			listed[pid] = true
		}
	}
	strays := map[string][]stray{}
	for _, pid := range slices.DeleteFunc(all, func(pid int) bool { return listed[pid] }) {
		if lineage, _ := process.Lineage(w.cgroups.Proc, pid); len(lineage) < 2 {
			continue // the node has started it
		}
		owner := writes.WriterOf(pid).Container
		id := cmp.Or(sandboxes[owner], owner)
		own, runs := groups[id]
		g, ok := w.find(pid)
		known := g.Folder != "" && (g.Folder == own.Folder || slices.ContainsFunc(strays[id], func(s stray) bool { return s.Folder == g.Folder && s.owner == owner }))
		if runs && ok && !known {
			strays[id] = append(strays[id], stray{g, owner})
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.strays, w.straysAt = strays, time.Now()
}

// straysOf lists a container's processes in the stray cgroups that were last found.
func (w *writers) straysOf(id string) (pids []int) {
	w.mu.Lock()
	strays := w.strays[id]
	w.mu.Unlock()
	for _, s := range strays {
		if len(pids) < maxProcesses {
			pids = append(pids, slices.DeleteFunc(w.processesIn(s.group), func(pid int) bool { return writes.WriterOf(pid).Container != s.owner })...)
		}
	}
	return pids
}
