package sweep

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/prometheus/procfs"
)

// A process as /proc shows it at one moment.
type process struct {
	proc        procfs.Proc
	pid, parent int
	// start is the start time in clock ticks since boot: together with the pid it identifies a
	// process uniquely.
	start       uint64
	name, state string
	args        []string
	mark        string
	cgroups     []string
}

func (p process) String() string { return fmt.Sprintf("%s (pid %d, state %s)", p.name, p.pid, p.state) }

// Processes ends every process of the scope: those marked with a folder in it, containerd shims
// whose -address lies in it, those in its cgroup, and all their descendants. Shims are ended last,
// because a container's process without its shim could no longer be recognized. The caller and its
// ancestors are never touched.
func Processes(ctx context.Context, s Scope) error {
	left := make(map[string]bool)
	// A process shows no environment for a moment while it starts another program, so one empty
	// look is not enough.
	quiet := 0
	err := until(ctx, func() (string, error) {
		all, err := processes()
		if err != nil {
			return "", err
		}
		mine := s.choose(all)
		if len(mine) == 0 {
			if quiet++; quiet == 2 {
				return "", nil
			}
			return "look again for processes of " + s.Dir, nil
		}
		quiet = 0
		for _, p := range mine {
			for _, dir := range p.cgroups {
				left[dir] = true
			}
		}
		others := slices.DeleteFunc(slices.Clone(mine), func(p process) bool { return s.shim(p) })
		if len(others) == 0 {
			others = mine
		}
		for _, p := range others {
			if err := errors.Join(end(p), s.thaw(p)); err != nil {
				return "", err
			}
		}
		return fmt.Sprintf("end %d processes of %s: %s has not exited after SIGKILL", len(mine), s.Dir, others[0]), nil
	})
	if err != nil {
		return err
	}
	return removeCgroupsOfEnded(ctx, left)
}

// choose returns the processes of the scope that are still running.
func (s Scope) choose(all map[int]process) []process {
	spared := map[int]bool{}
	for pid := os.Getpid(); pid > 0 && !spared[pid]; pid = all[pid].parent {
		spared[pid] = true
	}
	verdict := make(map[int]bool)
	var belongs func(pid int) bool
	belongs = func(pid int) bool {
		p, ok := all[pid]
		if !ok || spared[pid] {
			return false
		}
		if v, known := verdict[pid]; known {
			return v
		}
		verdict[pid] = false // a pid reused in the middle of the snapshot could make a circle
		verdict[pid] = s.marks(p) || belongs(p.parent)
		return verdict[pid]
	}
	var mine []process
	for pid, p := range all {
		if belongs(pid) && p.state != "Z" && p.state != "X" { // zombie, dead
			mine = append(mine, p)
		}
	}
	slices.SortFunc(mine, func(a, b process) int { return a.pid - b.pid })
	return mine
}

// marks says whether the process itself carries a mark of the scope.
func (s Scope) marks(p process) bool {
	if p.mark != "" && s.holds(p.mark) || s.shim(p) {
		return true
	}
	return slices.ContainsFunc(p.cgroups, s.hasCgroup)
}

// shim says whether the process is a shim of a containerd in the scope.
func (s Scope) shim(p process) bool {
	i := slices.Index(p.args, "-address")
	return i > 0 && i+1 < len(p.args) && slices.Contains(p.args, "-namespace") && s.holds(p.args[i+1])
}

// end kills one process, unless its pid has been reused in the meantime.
func end(p process) error {
	handle, err := os.FindProcess(p.pid) // by pidfd: the process checked below is the one that is killed
	if err != nil {
		return fmt.Errorf("open process %d: %w", p.pid, err)
	}
	defer func() { _ = handle.Release() }() //nolint:errcheck // nothing to do about a handle that does not close
	now, err := readProcess(p.proc)
	if err != nil || now.start != p.start {
		return nil // already ended, as intended
	}
	if err := handle.Signal(syscall.SIGKILL); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("kill process %d: %w", p.pid, err)
	}
	return nil
}

func processes() (map[int]process, error) {
	procs, err := procfs.AllProcs()
	if err != nil {
		return nil, fmt.Errorf("list processes: %w", err)
	}
	all := make(map[int]process)
	for _, proc := range procs {
		if p, err := readProcess(proc); err == nil {
			all[p.pid] = p
		}
	}
	return all, nil
}

// readProcess reads one process. An error means that it has ended: files that can't be read count
// as empty.
func readProcess(proc procfs.Proc) (process, error) {
	stat, err := proc.Stat()
	if err != nil {
		return process{}, fmt.Errorf("read process %d: %w", proc.PID, err)
	}
	p := process{proc: proc, pid: proc.PID, parent: stat.PPID, start: stat.Starttime, name: stat.Comm, state: stat.State}
	const kernelThread = 0x00200000 // PF_KTHREAD
	if stat.Flags&kernelThread != 0 {
		return p, nil
	}
	p.args, _ = proc.CmdLine()   //nolint:errcheck // see above
	environ, _ := proc.Environ() //nolint:errcheck // see above
	groups, _ := proc.Cgroups()  //nolint:errcheck // see above
	for _, v := range environ {
		if value, ok := strings.CutPrefix(v, MarkEnv+"="); ok {
			p.mark = value
		}
	}
	for _, g := range groups {
		p.cgroups = append(p.cgroups, strings.Join(g.Controllers, ",")+":"+g.Path)
	}
	return p, nil
}
