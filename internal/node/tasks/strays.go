package tasks

import (
	"cmp"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/fsstats/orphan"
	"github.com/cleave-cri/cleave/fsstats/writes"
	"github.com/cleave-cri/cleave/internal/lib/process"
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

// SetSandboxes sets for each sandbox the container that gets the strays of a shared PID namespace.
func (t *Table) SetSandboxes(containers map[string]string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.sandboxes = containers
}

// findStrays looks at all processes of the node, unless it has just done so.
func (t *Table) findStrays() {
	t.mu.Lock()
	groups, sandboxes, fresh := t.groups, t.sandboxes, time.Since(t.straysAt) < straysAge
	t.mu.Unlock()
	if fresh || len(groups) == 0 {
		return
	}
	all, _ := orphan.AllProcesses() //nolint:errcheck // then none is found
	listed := map[int]bool{}
	for _, g := range groups {
		for _, pid := range t.processesIn(g) {
			listed[pid] = true
		}
	}
	strays := map[string][]stray{}
	for _, pid := range slices.DeleteFunc(all, func(pid int) bool { return listed[pid] }) {
		if lineage, _ := process.Lineage(t.cgroups.Proc, pid); len(lineage) < 2 {
			continue // the node has started it
		}
		owner := writes.WriterOf(pid).Container
		id := cmp.Or(sandboxes[owner], owner)
		own, runs := groups[id]
		g, ok := t.find(pid)
		known := g.Folder != "" && (g.Folder == own.Folder || slices.ContainsFunc(strays[id], func(s stray) bool { return s.Folder == g.Folder && s.owner == owner }))
		if runs && ok && !known {
			strays[id] = append(strays[id], stray{g, owner})
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.strays, t.straysAt = strays, time.Now()
}

// straysOf lists a container's processes in the stray cgroups that were last found.
func (t *Table) straysOf(id string) (pids []int) {
	t.mu.Lock()
	strays := t.strays[id]
	t.mu.Unlock()
	for _, s := range strays {
		if len(pids) < maxProcesses {
			pids = append(pids, slices.DeleteFunc(t.processesIn(s.group), func(pid int) bool { return writes.WriterOf(pid).Container != s.owner })...)
		}
	}
	return pids
}
