// Package process reads what the kernel says about a process, also across PID and cgroup namespaces.
package process

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"strconv"
)

// mostAncestors bounds a lineage.
const mostAncestors = 256

// Lineage lists a process and its ancestors, as far as they are in other PID namespaces than this process. The last one
// is thus what the node has started in a container. The others may leave its cgroup, but not its PID namespace, and
// they end with that (pid_namespaces(7)). proc is where the proc filesystem is.
//
// The list is empty for a process of the node or of a pod with hostPID, and if it can't be completed. ended says that
// this is because one of the processes has ended.
func Lineage(proc string, pid int) (pids []int, ended bool) {
	own, err := os.Readlink(proc + "/self/ns/pid")
	if err != nil {
		return nil, false
	}
	for len(pids) < mostAncestors {
		folder := proc + "/" + strconv.Itoa(pid)
		if pid == 0 { // a parent outside the node, which is a container itself
			return pids, false
		}
		namespace, err := os.Readlink(folder + "/ns/pid")
		if err != nil {
			return nil, errors.Is(err, fs.ErrNotExist)
		}
		if namespace == own {
			return pids, false
		}
		pids = append(pids, pid)
		var ok bool
		if pid, ok = parentOf(folder); !ok {
			return nil, true
		}
	}
	return nil, false
}

// parentOf reads the second field after a process's name in proc_pid_stat(5).
func parentOf(folder string) (pid int, ok bool) {
	stat, err := os.ReadFile(folder + "/stat")
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	if err != nil || len(fields) < 2 {
		return 0, false
	}
	pid, err = strconv.Atoi(string(fields[1]))
	return pid, err == nil
}
