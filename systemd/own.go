package systemd

import (
	"os"
	"strings"
)

// RunsIn says whether this process belongs to a unit, by its cgroups (cgroups(7)).
func RunsIn(unit string) bool {
	groups, err := os.ReadFile("/proc/self/cgroup")
	return err == nil && strings.Contains(string(groups), "/"+unit+"\n")
}
