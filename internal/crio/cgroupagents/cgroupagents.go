// Package cgroupagents finds the agents on a node that don't recognize a container by the name that its
// cgroup has in mode crio.
package cgroupagents

import (
	"slices"
	"strings"

	"github.com/prometheus/procfs"

	"github.com/cleave-cri/cleave/internal/lib/process"
)

// Remedy says how a node with such an agent can use two disks.
const Remedy = "put images and writable layers both on the second disk, or use mode cri with cleave's evictions (reclaim.evict)"

// agents has their names, by the name of their program.
var agents = map[string]string{
	// It wants exactly 64 characters after "crio-" (falcosecurity/plugins, plugins/container/src/matchers).
	"falco": "Falco",
}

// Running returns the sorted names of those that run, on the host or in its pods. There are none if the
// processes can't be listed.
func Running() []string { return runningIn(procfs.DefaultMountPoint) }

func runningIn(proc string) (names []string) {
	fs, err := procfs.NewFS(proc)
	if err != nil {
		return nil
	}
	all, err := fs.AllProcs()
	if err != nil {
		return nil
	}
	for _, p := range all {
		program := process.ProgramIn(proc, p.PID)
		for file, name := range agents {
			if program.Is(file) {
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Warning says what mode crio does to these agents.
func Warning(names []string) string {
	return "in mode crio, containers' cgroups have names that " + strings.Join(names, " and ") +
		" can't read: their processes count as the host's, and rules about containers don't match"
}
