package orphan

import (
	"fmt"
	"os"
	"strconv"
)

// AllProcesses lists the node's processes.
func AllProcesses() (pids []int, _ error) {
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return nil, fmt.Errorf("list processes: %w", err)
	}
	for _, e := range entries {
		if pid, err := strconv.Atoi(e.Name()); err == nil {
			pids = append(pids, pid)
		}
	}
	return pids, nil
}
