package logger

import (
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"go.uber.org/zap/zapcore"
)

const (
	// queueLines is how many log lines may wait to be read: a full pipe without a reader, or a
	// journal that hangs, must not block calls. Further lines are dropped and counted.
	queueLines = 4096
	// syncTimeout bounds the wait for the last lines at shutdown.
	syncTimeout = time.Second
)

// queue writes a log in the background.
type queue struct {
	lines   chan []byte
	synced  chan chan struct{}
	dropped atomic.Int64
	// dropReport formats the line that reports the number of dropped lines.
	dropReport func(dropped int64) []byte
}

var _ zapcore.WriteSyncer = (*queue)(nil)

// newQueue starts the writer, which lives as long as the process: a write that hangs can't be ended
// otherwise. dropReport formats the line that reports the number of dropped lines, as in the rest
// of the log.
func newQueue(w io.Writer, dropReport func(dropped int64) []byte) *queue {
	q := &queue{lines: make(chan []byte, queueLines), synced: make(chan chan struct{}), dropReport: dropReport}
	go q.run(w)
	return q
}

func (q *queue) run(w io.Writer) {
	for {
		select {
		case line := <-q.lines:
			q.write(w, line)
		case done := <-q.synced:
			for len(q.lines) > 0 {
				q.write(w, <-q.lines)
			}
			close(done)
		}
	}
}

// write drops the line if it can't be written: there is no other place to report it.
func (q *queue) write(w io.Writer, line []byte) {
	if n := q.dropped.Swap(0); n > 0 {
		_, _ = w.Write(q.dropReport(n)) //nolint:errcheck // see above
	}
	_, _ = w.Write(line) //nolint:errcheck // see above
}

// Write implements [io.Writer]. It never blocks and never fails.
func (q *queue) Write(line []byte) (int, error) {
	select {
	case q.lines <- append([]byte(nil), line...):
	default:
		q.dropped.Add(1)
	}
	return len(line), nil
}

// Sync waits until the lines so far are written, for a second at most.
func (q *queue) Sync() error {
	done := make(chan struct{})
	limit := time.NewTimer(syncTimeout)
	defer limit.Stop()
	select {
	case q.synced <- done:
	case <-limit.C:
		return fmt.Errorf("write the log: it is not read")
	}
	select {
	case <-done:
		return nil
	case <-limit.C:
		return fmt.Errorf("write the log: it is not read")
	}
}
