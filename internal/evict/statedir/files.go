// Package statedir keeps what reclaim has in the state folder, and passes it from one process to the next,
// so that only one of them acts at a time.
package statedir

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/internal/evict/flight"
	"github.com/cleave-cri/cleave/internal/evict/memory"
	"github.com/cleave-cri/cleave/internal/lib/statefile"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/proxy/imagelock"
	"github.com/cleave-cri/cleave/proxy/unixsock"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/reclaim/seen"
)

const (
	// retryFilesEvery is how often files that could not be opened are tried again.
	retryFilesEvery = 10 * time.Second
	// TakeOverEvery is how often this process checks whether its predecessor has stopped acting.
	TakeOverEvery = 200 * time.Millisecond
	// flightGrace is how long shutdown waits for the last records to be written.
	flightGrace = 2 * time.Second
	// saveLimit is how long [Files.Save] waits for a disk that may hang.
	saveLimit = 5 * time.Second
)

// Options say whose files they are.
type Options struct {
	Config config.Config
	// Locked says that this process holds the lock of the state folder.
	Locked bool
	// Started is when this process started.
	Started time.Time
	Node    node.Live
	// Locks and Images get the saved history of images.
	Locks  *imagelock.Locks
	Images *reclaim.Images
	// OpenMore opens the caller's own files. If it fails, none counts as open.
	OpenMore func() error
	Log      *zap.Logger
}

// Files are the files of the state folder that reclaim needs. Without them nothing is decided:
// images would count as never used, and deletions would not be recorded. Calls are served all the same.
type Files struct {
	opt Options
	log *zap.Logger

	// problem is why they are not open; nil once they are. images is set before that.
	problem atomic.Pointer[error]
	images  *ImageHistory

	// recorder and memory are nil while another process acts, and where they can't be opened.
	recorder atomic.Pointer[flight.Recorder]
	memory   atomic.Pointer[memory.Store]
	// nodeLock is held while this process acts; second says that another cleave has it.
	nodeLock io.Closer
	second   atomic.Bool
}

// New returns files that are unavailable until [Files.Open] is called.
func New(o Options) *Files {
	images := &ImageHistory{locks: o.Locks, images: o.Images, kubernetes: o.Node.Kubernetes, stateDir: o.Config.StateDir, log: o.Log}
	f := &Files{opt: o, log: o.Log, images: images}
	f.problem.Store(&errNotOpened)
	return f
}

var errNotOpened = errors.New("cleave has not opened its state files yet")

// Images is the history of images.
func (f *Files) Images() *ImageHistory { return f.images }

// Recorder is nil while another process acts, and where it can't be opened.
func (f *Files) Recorder() *flight.Recorder { return f.recorder.Load() }

// Unavailable says why this process can't reclaim: another cleave does, or the files are not open.
func (f *Files) Unavailable() error {
	if f.second.Load() {
		return errSecond
	}
	return f.Err()
}

// Err says why the files are not open; nil if they are.
func (f *Files) Err() error {
	if err := f.problem.Load(); err != nil {
		return *err
	}
	return nil
}

// Open opens the files that two processes may have open during a handover.
func (f *Files) Open() {
	if err := f.openAll(); err != nil {
		err = fmt.Errorf("cleave can't keep its state in %s: %w; free space there or mount it read-write, or choose another folder (stateDir) and restart cleave", f.opt.Config.StateDir, err)
		if old := f.problem.Swap(&err); old == nil || (*old).Error() != err.Error() {
			f.log.Error("reclaim and eviction are off, calls are still served", zap.String("reason", err.Error()))
		}
		return
	}
	if old := f.problem.Swap(nil); old != nil && old != &errNotOpened {
		f.log.Info("state folder writable again, reclaim and eviction are on")
	}
}

func (f *Files) openAll() (err error) {
	if !f.opt.Locked {
		return errors.New("the state folder can't be created or locked")
	}
	images, err := seen.Open(f.opt.Config.StateDir)
	if err != nil {
		return err
	}
	if err := f.opt.OpenMore(); err != nil {
		return errors.Join(err, images.Close())
	}
	f.images.restore(images)
	return nil
}

// AwaitOpen tries again until the files are open. It returns false if ctx ends before.
func (f *Files) AwaitOpen(ctx context.Context) bool {
	for f.Err() != nil {
		if !wait.For(ctx, retryFilesEvery, nil) {
			return false
		}
		f.Open()
	}
	return true
}

// Watch keeps the open files up to date until ctx ends.
func (f *Files) Watch(ctx context.Context) { f.images.keepSaving(ctx) }

// Save saves what a process reads that starts while this one still runs. If that takes too long it fails,
// and the write goes on in the background.
func (f *Files) Save(ctx context.Context) error { return wait.Within(ctx, saveLimit, f.save) }

func (f *Files) save() error {
	if f.Err() != nil {
		return nil // there is no state yet
	}
	return f.images.save()
}

// TakeOver waits until the predecessor has stopped acting, which it signals by releasing the flight
// recorder: two processes that act without knowing of each other would evict two pods for one
// shortage. It returns false if ctx ends before.
func (f *Files) TakeOver(ctx context.Context) bool {
	for errors.Is(f.openRecorder(), statefile.ErrLocked) { // any other error does not hold it up
		if !wait.For(ctx, TakeOverEvery, nil) {
			return false
		}
	}
	if f.opt.Config.Mode != config.ModeObserve && !f.lockNode(ctx) {
		return false
	}
	m, err := memory.Open(f.opt.Config.StateDir, time.Now())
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

// Act keeps the files of a process that has taken over. It returns when ctx and running have ended: the
// controller's last state comes after the end of ctx.
func (f *Files) Act(ctx, running context.Context) {
	var parts sync.WaitGroup
	parts.Go(func() { f.writeMemory(running) })
	parts.Go(func() { f.retryRecorder(ctx) })
	parts.Go(func() { f.images.trust(ctx, f.memory.Load()) })
	parts.Wait()
}

var errSecond = errors.New("another cleave reclaims on this node, in a pod or with another state folder: this one takes over when that ends")

// lockNode waits until no cleave with another state folder acts for this runtime. It returns false if ctx ends before.
func (f *Files) lockNode(ctx context.Context) bool {
	// The socket itself has another name with --redirect, and /var/run is /run.
	folder := strings.TrimPrefix(filepath.Dir(f.opt.Config.Runtime.Endpoint.Path()), "/var")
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

func (f *Files) openRecorder() error {
	r, err := flight.Open(filepath.Join(f.opt.Config.StateDir, flight.FileName), flight.SizeBytes)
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
func (f *Files) retryRecorder(ctx context.Context) {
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
func (f *Files) writeMemory(ctx context.Context) {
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

// Close saves the rest, and releases the recorder for the next process.
func (f *Files) Close(ctx context.Context) error {
	err := f.save()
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

// Since is the time from which the node is watched, by this process or its predecessors.
func (f *Files) Since() time.Time {
	if m := f.memory.Load(); m != nil {
		return m.Since()
	}
	return f.opt.Started
}

// Restore implements [evict.Memory].
func (f *Files) Restore() control.Saved {
	if m := f.memory.Load(); m != nil {
		return m.Carried(f.opt.Node.State().DiskIDs())
	}
	return control.Saved{}
}

// Keep implements [evict.Memory].
func (f *Files) Keep(s control.Saved) {
	if m := f.memory.Load(); m != nil {
		m.Keep(s, f.opt.Node.State().DiskIDs())
	}
}
