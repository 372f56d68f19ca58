package cluster_test

import (
	"fmt"
	"os"
	"runtime"
	"strconv"
	"syscall"
	"time"
)

const (
	// These are shares of the host's processors. A node that joins, is reset or is set up has 1, and so hardly delays
	// those that are observed.
	windowWeight, spareWeight, controlPlaneWeight = 10, 30, 60
	// Scenarios start between leastApart and mostApart after each other.
	leastApart, mostApart = 12 * time.Second, 45 * time.Second
	// busyThreads are as many as may wait for each processor when a scenario starts.
	busyThreads = 6
)

// A gate staggers the lanes, and holds them back on a busy host, where results would depend on who gets a processor.
// It has room for one.
type gate chan struct{}

// pass returns when the next scenario may start.
func (g gate) pass() error {
	g <- struct{}{}
	defer time.AfterFunc(leastApart, func() { <-g })
	const samples = 20
	for began := time.Now(); time.Since(began) < mostApart-leastApart; {
		total := 0
		for range samples {
			<-time.After(100 * time.Millisecond)
			_, runnable, err := hostLoad()
			if err != nil {
				return err
			}
			total += runnable
		}
		if total/samples <= busyThreads*runtime.NumCPU() {
			break
		}
	}
	return nil
}

// raisePriority lets this process, which is also the registry, keep up with the nodes. Each thread has its own.
func raisePriority() error {
	threads, err := os.ReadDir("/proc/self/task")
	if err != nil {
		return err
	}
	for _, thread := range threads {
		id, err := strconv.Atoi(thread.Name())
		if err != nil {
			return err
		}
		if err := syscall.Setpriority(syscall.PRIO_PROCESS, id, -7); err != nil {
			return fmt.Errorf("raise the test's priority: %w", err)
		}
	}
	return nil
}

// hostLoad returns the load average of the last minute, and how many threads are runnable now.
func hostLoad() (average float64, runnable int, err error) {
	text, err := os.ReadFile("/proc/loadavg")
	if err == nil {
		_, err = fmt.Sscanf(string(text), "%f %f %f %d/", &average, new(float64), new(float64), &runnable)
	}
	return average, runnable, err
}
