package kubelet

import (
	"slices"
	"strconv"
)

// forkedNoExec is PF_FORKNOEXEC among the flags of a process (include/linux/sched.h).
const forkedNoExec = 0x40

// transient says whether a process with these arguments has a daemon's name for a moment without
// being that daemon. It may only print its version or its help, as in [Reader.AskVersion]. Or it
// is a child between fork and exec, which still shows its parent's arguments: a kubelet has one
// each time it runs mount or iptables.
func (r Reader) transient(pid int, args []string) bool {
	// With another value, --version sets the version that the kubelet reports.
	prints := []string{"--version", "--version=true", "--version=raw", "--help", "-h"}
	if slices.ContainsFunc(args[1:], func(arg string) bool { return slices.Contains(prints, arg) }) || r.forked(pid) {
		return true
	}
	// The exec may have come after the arguments were read.
	again, err := r.args(pid)
	return err != nil || len(again) == 0 || again[0] != args[0]
}

// forked says whether a process is known not to have called exec since its fork.
func (r Reader) forked(pid int) bool {
	data, err := readFile(r.path(strconv.Itoa(pid), "stat"), maxStatBytes)
	if err != nil {
		return false
	}
	const field = 9
	flags, err := statNumber(string(data), field)
	return err == nil && flags&forkedNoExec != 0
}
