package inpod

import (
	"os"
	"path/filepath"
	"strings"
)

// Find says whether a process of root runs a subcommand in the caller's PID namespace. Ordinary pods have their own, and so
// can't pose as it. path leads to a file of that process's [Container], and is empty if there is none.
func Find(command, file string) (path string, runs bool) {
	own, _ := os.Readlink("/proc/self/ns/pid")    //nolint:errcheck // as below
	processes, _ := filepath.Glob("/proc/[0-9]*") //nolint:errcheck // the pattern is valid
	for _, process := range processes {
		if namespace, err := os.Readlink(process + "/ns/pid"); err == nil && namespace != own {
			continue
		}
		if status, err := os.ReadFile(process + "/status"); err != nil || !strings.Contains(string(status), "\nUid:\t0\t") {
			continue
		}
		line, _ := os.ReadFile(process + "/cmdline") //nolint:errcheck // it has ended
		if _, args, _ := strings.Cut(string(line), "\x00"); strings.HasPrefix(args, command+"\x00") {
			if paths, err := filepath.Glob(process + "/fd/*" + file); err == nil && len(paths) > 0 {
				path = paths[0]
			}
			runs = true
		}
	}
	return path, runs
}
