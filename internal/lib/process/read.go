package process

import "github.com/prometheus/procfs"

// Read reads one file of a process, as in Read(pid, procfs.Proc.Stat). It makes three more system
// calls than a plain read and parses every field, so it is not for the daemon's periodic work.
func Read[T any](pid int, file func(procfs.Proc) (T, error)) (content T, _ error) {
	p, err := procfs.NewProc(pid)
	if err != nil {
		return content, err
	}
	return file(p)
}

// IsStopped reports whether a signal has stopped the process, so that SIGCONT lets it go on.
func IsStopped(pid int) bool {
	stat, err := Read(pid, procfs.Proc.Stat)
	return err == nil && stat.State == "T"
}
