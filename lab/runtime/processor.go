package runtime

import (
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

// ProcessorTime is the time that all threads of a process have run, in user mode and in the kernel.
func ProcessorTime(pid int) (time.Duration, error) {
	const scheduled = 2 // with the PID it makes the process's clock, as in clock_getcpuclockid(3)
	var now unix.Timespec
	if err := unix.ClockGettime(int32(^pid<<3|scheduled), &now); err != nil {
		return 0, fmt.Errorf("read the processor time of process %d: %w", pid, err)
	}
	return time.Duration(now.Nano()), nil
}
