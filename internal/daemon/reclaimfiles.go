package daemon

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/internal/evict"
	"github.com/cleave-cri/cleave/internal/evict/memory"
	"github.com/cleave-cri/cleave/internal/flight"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/peaks"
	"github.com/cleave-cri/cleave/internal/statefile"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/shadow"
	"github.com/cleave-cri/cleave/internal/wait"
	"github.com/cleave-cri/cleave/proxy/unixsock"
	"github.com/cleave-cri/cleave/reclaim/seen"
)

const (
	// retryFilesEvery is how often files that could not be opened are tried again.
	retryFilesEvery = 10 * time.Second
	// takeOverEvery is how often this process checks whether its predecessor has stopped acting.
	takeOverEvery = 200 * time.Millisecond
	// flightGrace is how long shutdown waits for the last records to be written.
	flightGrace = 2 * time.Second
)

// reclaimFiles are the files of the state folder that reclaim needs. Without them nothing is decided:
// images would count as never used, and deletions would not be recorded. Calls are served all the same.
type reclaimFiles struct {
	cfg config.Config
	// locked says that this process holds the lock of the state folder.
	locked  bool
	started time.Time
	node    node.Source
	log     *zap.Logger

	// problem is why they are not open; nil once they are. images, peaks and shadow are set before that.
	problem atomic.Pointer[error]
	images  *imageHistory
	peaks   *peaks.Store
	// shadow compares what the kubelet did with what cleave would have done; nil except in mode observe.
	shadow *shadow.Store
	// recorder and memory are nil while another process acts, and where they can't be opened.
	recorder atomic.Pointer[flight.Recorder]
	memory   atomic.Pointer[memory.Store]
	// nodeLock is held while this process acts; second says that another cleave has it.
	nodeLock io.Closer
	second   atomic.Bool
}

// err says why the files are not open; nil if they are.
func (f *reclaimFiles) err() error {
	if err := f.problem.Load(); err != nil {
		return *err
	}
	return nil
}

// open opens the files that two processes may have open during a handover.
func (f *reclaimFiles) open(pause *evict.Pause) {
	if err := f.openAll(pause); err != nil {
		err = fmt.Errorf("cleave can't keep its state in %s: %w; free space there or mount it read-write, or choose another folder (stateDir) and restart cleave", f.cfg.StateDir, err)
		if old := f.problem.Swap(&err); old == nil || (*old).Error() != err.Error() {
			f.log.Error("reclaim and eviction are off, calls are still served", zap.String("reason", err.Error()))
		}
		return
	}
	if note := f.peaks.Note(); note != "" {
		f.log.Warn("saved peak usage of workloads lost", zap.String("reason", note))
	}
	if s := pause.State(); s.Since != nil || s.Node != "" || s.Lost != "" {
		f.log.Info("reclaim and eviction are paused", zap.String("paused", view.PauseReason(s)))
	}
	if f.problem.Swap(nil) != nil {
		f.log.Info("state folder writable again, reclaim and eviction are on")
	}
}

func (f *reclaimFiles) openAll(pause *evict.Pause) (err error) {
	if !f.locked {
		return errors.New("the state folder can't be created or locked")
	}
	images, err := seen.Open(f.cfg.StateDir)
	if err != nil {
		return err
	}
	if f.peaks, err = peaks.Open(f.cfg.StateDir); err != nil {
		return errors.Join(err, images.Close())
	}
	if err = pause.Restore(); err == nil && f.cfg.Mode == config.ModeObserve {
		f.shadow, err = shadow.Open(f.cfg.StateDir, time.Now())
	}
	if err != nil {
		return errors.Join(err, images.Close(), f.peaks.Close())
	}
	f.images.restore(images)
	return nil
}

// save saves what a process reads that starts while this one still runs.
func (f *reclaimFiles) save() error {
	if f.err() != nil {
		return nil // there is no state yet
	}
	return errors.Join(f.images.save(), f.peaks.Save())
}

// takeOver waits until the predecessor has stopped acting, which it signals by releasing the flight
// recorder: two processes that act without knowing of each other would evict two pods for one
// shortage. It returns false if ctx ends before.
func (f *reclaimFiles) takeOver(ctx context.Context) bool {
	for errors.Is(f.openRecorder(), statefile.ErrLocked) { // any other error does not hold it up
		if !wait.For(ctx, takeOverEvery, nil) {
			return false
		}
	}
	if f.cfg.Mode != config.ModeObserve && !f.lockNode(ctx) {
		return false
	}
	m, err := memory.Open(f.cfg.StateDir, time.Now())
	if err != nil {
		f.log.Warn("opening the eviction state failed, it is lost with each restart", zap.Error(err))
		return true
	}
	if note := m.Note(); note != "" {
		f.log.Warn("saved eviction state lost, no pod is evicted until it is known again", zap.String("reason", note))
	}
	f.memory.Store(m)
	return true
}

var errSecond = errors.New("another cleave reclaims on this node, in a pod or with another state folder: this one takes over when that ends")

// lockNode waits until no cleave with another state folder acts for this runtime. It returns false if ctx ends before.
func (f *reclaimFiles) lockNode(ctx context.Context) bool {
	// The socket itself has another name with --redirect, and /var/run is /run.
	folder := strings.TrimPrefix(filepath.Dir(f.cfg.Runtime.Endpoint.Path()), "/var")
	var err error
	f.nodeLock, err = unixsock.Claim(ctx, fmt.Sprintf("cleave-reclaim-%x", sha256.Sum256([]byte(folder))), func() {
		f.second.Store(true)
		f.log.Warn(errSecond.Error())
	})
	if err != nil && ctx.Err() != nil {
		return false
	}
	if f.second.Store(false); err != nil {
		f.log.Warn("a second cleave on this node would not be noticed", zap.Error(err))
	}
	return true
}

func (f *reclaimFiles) openRecorder() error {
	r, err := flight.Open(filepath.Join(f.cfg.StateDir, flight.FileName), flight.SizeBytes)
	if err != nil {
		return err
	}
	if note := r.Note(); note != "" {
		f.log.Warn("earlier decision records lost", zap.String("reason", note))
	}
	f.recorder.Store(r)
	return nil
}

// retryRecorder opens the recorder, if that has failed, as soon as it can.
func (f *reclaimFiles) retryRecorder(ctx context.Context) {
	for logged := ""; f.recorder.Load() == nil; {
		if err := f.openRecorder(); err != nil && err.Error() != logged {
			logged = err.Error()
			f.log.Warn("decisions are not recorded", zap.Error(err))
		}
		if !wait.For(ctx, retryFilesEvery, nil) {
			return
		}
	}
}

// writeMemory writes the controller's state while it changes, and once more when ctx ends.
func (f *reclaimFiles) writeMemory(ctx context.Context) {
	m := f.memory.Load()
	if m == nil {
		return
	}
	logOutcome := func(err error) {
		if err != nil {
			f.log.Warn("saving the eviction state failed", zap.Error(err))
			return
		}
		f.log.Info("saving the eviction state works again")
	}
	m.Run(ctx, logOutcome)
	if err := m.Close(time.Now()); err != nil {
		logOutcome(err)
	}
}

// close saves the rest, and releases the recorder for the next process.
func (f *reclaimFiles) close(ctx context.Context) error {
	err := errors.Join(f.save(), f.peaks.Close())
	if f.nodeLock != nil {
		err = errors.Join(err, f.nodeLock.Close())
	}
	if r := f.recorder.Load(); r != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), flightGrace)
		defer cancel()
		err = errors.Join(err, r.Close(ctx))
	}
	return err
}

// since is the time from which the node is watched, by this process or its predecessors.
func (f *reclaimFiles) since() time.Time {
	if m := f.memory.Load(); m != nil {
		return m.Since()
	}
	return f.started
}

// Restore implements [evict.Memory].
func (f *reclaimFiles) Restore() control.Saved {
	if m := f.memory.Load(); m != nil {
		return m.Carried(f.node.State().DiskIDs())
	}
	return control.Saved{}
}

// Keep implements [evict.Memory].
func (f *reclaimFiles) Keep(s control.Saved) {
	if m := f.memory.Load(); m != nil {
		m.Keep(s, f.node.State().DiskIDs())
	}
}
