// Package hostwriters limits how often the named writer of a filesystem changes, so that it makes few
// series and few events.
package hostwriters

import (
	"sync/atomic"
	"time"

	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/kube/report"
)

// The names of a filesystem's writer are labels of a metric, and each change makes a new series. So the
// writer stays for at least keepWriter, and its path, which changes with each rotation, for keepPath.
// An event is repeated after keepWriter.
const keepWriter, keepPath = time.Minute, 10 * time.Minute

// quickChanges is how many writers in a row may take another's place before keepWriter is over: one large file
// must not hide the service that fills the disk next.
const quickChanges = 2

// Tracker keeps the writers of the host that fill filesystems. Only Of may be called by several
// goroutines.
type Tracker struct {
	current atomic.Pointer[map[string]view.HostWriter] // by device
	// named is the last writer of each filesystem, by device.
	named map[string]namedWriter
}

type namedWriter struct {
	name, path  string
	since, sent time.Time
	// quick counts the changes in a row that came before keepWriter was over.
	quick int
}

// Update sets the present writers, and returns the events that are due.
func (hw *Tracker) Update(writers []view.HostWriter, now time.Time) (events []report.Event) {
	named := map[string]namedWriter{}
	for device, last := range hw.named {
		if now.Sub(last.since) < keepPath {
			named[device] = last
		}
	}
	current := map[string]view.HostWriter{}
	for _, w := range writers {
		last, ok := named[w.Device]
		switch other := last.name != w.Name; {
		case ok && other && now.Sub(last.since) < keepWriter:
			if last.quick >= quickChanges {
				continue
			}
			last = namedWriter{name: w.Name, path: w.Path, since: now, quick: last.quick + 1}
		case !ok || other:
			last = namedWriter{name: w.Name, path: w.Path, since: now}
		}
		if now.Sub(last.sent) >= keepWriter {
			last.sent, events = now, append(events, w.Event)
		}
		named[w.Device], w.Path = last, last.path
		current[w.Device] = w
	}
	hw.named = named
	hw.current.Store(&current)
	return events
}

// Of is the writer that fills a filesystem; ok is false if there is none.
func (hw *Tracker) Of(device string) (w view.HostWriter, ok bool) {
	if current := hw.current.Load(); current != nil {
		w, ok = (*current)[device]
	}
	return w, ok
}
