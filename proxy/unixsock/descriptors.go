package unixsock

import (
	"context"
	"fmt"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/cleave-cri/cleave/doctor"
	"github.com/cleave-cri/cleave/internal/lib/process"
)

// CheckDescriptors checks that the running cleave can open files. One that can't accepts no
// connection, and seems to hang.
func CheckDescriptors(pid int) doctor.Check {
	return doctor.Check{Name: "file descriptors", Run: func(context.Context) doctor.Result { return descriptorsOf(pid) }}
}

func descriptorsOf(pid int) doctor.Result {
	var limit unix.Rlimit
	open, err := process.Read(pid, procfs.Proc.FileDescriptors)
	if err != nil || !process.ProgramOf(pid).IsCleave() || unix.Prlimit(pid, unix.RLIMIT_NOFILE, nil, &limit) != nil {
		return doctor.Passed("no running cleave was found")
	}
	const spare = 8 // for a call, and its connection to the runtime
	if uint64(len(open))+spare > limit.Cur {
		return doctor.Failed(fmt.Sprintf("cleave (process %d) has %d of %d file descriptors open, so it may accept no call", pid, len(open), limit.Cur), "raise LimitNOFILE of its service")
	}
	return doctor.Passed("cleave has %d of %d open", len(open), limit.Cur)
}
