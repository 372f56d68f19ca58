package pace

import (
	"context"
	"runtime"

	"golang.org/x/sys/unix"
)

// A Throttle is told how often a worker has just read from a disk, and returns when it may go on. Its error ends the work.
type Throttle func(ctx context.Context, reads int) error

const (
	// The kernel counts a thread's bytes, not its requests. An entry for which it has read anything counts as one, and
	// as one more for each readBytes.
	readBytes = 32 << 10
	// The count is looked at after each entry for coldEntries after a read, and otherwise after every warmEntries.
	coldEntries, warmEntries = 256, 32
)

// Reads counts the reads of one goroutine. The zero value counts nothing.
type Reads struct {
	throttle Throttle
	// bytes is the thread's count, entries how many there have been since that grew.
	bytes   int64
	entries int
}

// Begin ties the calling goroutine to its thread, until it calls end. The throttle may be nil.
func (r *Reads) Begin(t Throttle) (end func()) {
	if t == nil {
		return func() {}
	}
	runtime.LockOSThread()
	*r = Reads{throttle: t, bytes: readByThread()}
	return runtime.UnlockOSThread
}

// Entry is called before each entry, and passes the reads since the last one to the throttle.
func (r *Reads) Entry(ctx context.Context) error {
	if r.entries++; r.throttle == nil || r.entries > coldEntries && r.entries%warmEntries != 0 {
		return nil
	}
	more := readByThread() - r.bytes
	if more <= 0 {
		return nil
	}
	r.bytes, r.entries = r.bytes+more, 0
	return r.throttle(ctx, 1+int(more/readBytes))
}

func readByThread() (bytes int64) {
	var usage unix.Rusage
	if unix.Getrusage(unix.RUSAGE_THREAD, &usage) != nil {
		return 0
	}
	return usage.Inblock * 512
}
