package pace

import (
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

const (
	// lowNice still gets a tenth of a core beside a busy process.
	lowNice = 10
	// lowIO is the last level of the class "best effort" (ioprio_set(2)). The class "idle" would never be served by a
	// disk that a writer keeps busy.
	lowIO = 2<<13 | 7
	// ofThread is IOPRIO_WHO_PROCESS.
	ofThread = 1
)

// LowerPriority has this process give way to others, for the processor and for the disks, as far as the kernel allows.
func LowerPriority() {
	// Each thread has its own priorities, and passes them on to those that it starts.
	for done, more := map[string]bool{}, true; more; {
		threads, _ := os.ReadDir("/proc/self/task") //nolint:errcheck // then they stay
		more = false
		for _, thread := range threads {
			id, err := strconv.Atoi(thread.Name())
			if err != nil || done[thread.Name()] {
				continue
			}
			done[thread.Name()], more = true, true
			if now, err := unix.Getpriority(unix.PRIO_PROCESS, id); err == nil && 20-now < lowNice { // the kernel returns 20 - nice
				_ = unix.Setpriority(unix.PRIO_PROCESS, id, lowNice) //nolint:errcheck // then it stays
			}
			_, _, _ = unix.Syscall(unix.SYS_IOPRIO_SET, ofThread, uintptr(id), lowIO) //nolint:errcheck // as above
		}
	}
}
