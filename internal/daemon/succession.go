package daemon

import (
	"context"
	"errors"
	"net"
	"os"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/internal/daemon/handover"
	"github.com/cleave-cri/cleave/proxy/unixsock"
	"github.com/cleave-cri/cleave/systemd/notify"
)

// The names under which a process passes its files to its successor.
const (
	fileListen  = "listen"
	fileControl = "control"
	fileLock    = "lock"
	fileCalls   = "calls"  // reports the images that the predecessor's calls named, after its last answer
	filePassed  = "passed" // passes on the connections whose calls don't end soon
)

// succession is what a process needs to hand over to the next one, or to take over from the last.
type succession struct {
	// manager is the service manager.
	manager *notify.Notifier
	// lock is that of the state folder; nil without one.
	lock *os.File
	// requests are those of `cleave handover`.
	requests chan handoverRequest
	// handedOver is closed when a successor has taken over.
	handedOver chan struct{}
	// callsIn reads fileCalls from the predecessor, callsOut writes to the successor; may be nil.
	callsIn, callsOut *os.File
	// pass is this process's end of filePassed, for its successor; nil if there is none.
	pass *net.UnixConn
}

// handoverRequest asks for a successor. It is the channel for the outcome.
type handoverRequest chan<- outcome

type outcome struct {
	pid int
	err error
}

// Handover is the answer to a request for a successor.
type Handover struct {
	// PID is the new process.
	PID int `json:"pid"`
}

// requestHandover asks the process to hand over. It returns when that is done, or
// with the reason why the process continues.
func (a *agent) requestHandover(ctx context.Context) (any, error) {
	if a.opt.NoProxy {
		return nil, errors.New("this cleave runs in a pod: change it with `helm upgrade`")
	}
	told := make(chan outcome, 1)
	select {
	case a.requests <- told:
	case <-a.handedOver:
		return nil, errors.New("another handover has just ended; run the command again if its program or configuration was not the newest")
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	select {
	case o := <-told:
		return Handover{PID: o.pid}, o.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// startSuccessor starts a successor and reports it to the service manager.
func (a *agent) startSuccessor(ctx context.Context) (*handover.Successor, error) {
	a.manager.Reloading("A new process takes over")
	successor, err := a.handOver(ctx)
	if err != nil {
		err = unixsock.Shortage(err)
		a.log.Error("no new process took over, this one goes on", zap.Error(err))
		a.manager.Ready("No new process took over, the old one goes on: " + err.Error())
		return nil, err
	}
	a.log.Info("a new process has taken over", zap.Int("successor", successor.PID), zap.Duration("grace", handoverGrace))
	return successor, nil
}

// watchSuccessor calls died if a successor ends unexpectedly. systemd does not notice
// that while this process is the successor's parent; so this process becomes the
// main process again, and ends soon.
func (a *agent) watchSuccessor(successor *handover.Successor, died func(error)) {
	go func() { // it ends with the process; nothing waits for it
		if err := successor.Wait(); err != nil {
			a.log.Error("the new process is gone; this one ends soon, so that another is started", zap.Error(err))
			died(err) // first: the reports below may cause the last call to end at once
			a.manager.Main("The new process is gone; the old one answers its last calls, then another is started")
		}
	}()
}

// giveUpLock closes this process's descriptor of the lock. From then on the
// successor alone holds it: if it dies while this process still drains, a new
// cleave can start.
func (a *agent) giveUpLock() {
	if a.lock == nil {
		return
	}
	if err := a.lock.Close(); err != nil {
		a.log.Warn("releasing the lock of the state folder failed", zap.Error(err))
	}
	a.lock = nil
}

// handOver starts a successor on the same sockets.
func (a *agent) handOver(ctx context.Context) (*handover.Successor, error) {
	if a.reclaim != nil {
		// The successor reads the state once, at its start; whatever this process writes later is
		// too late.
		if err := a.reclaim.files.save(); err != nil {
			a.log.Warn("saving the state for the new process failed, it knows less of images and workloads", zap.Error(err))
		}
	}
	var files []handover.File
	defer func() {
		for _, f := range files {
			if f.Name != fileLock {
				_ = f.File.Close() //nolint:errcheck // the successor has its own
			}
		}
	}()
	for name, s := range map[string]*socket{fileListen: a.listen, fileControl: a.control} {
		if s == nil {
			continue
		}
		f, err := handover.Duplicate(name, s)
		if err != nil {
			return nil, err
		}
		f.Note = s.note()
		files = append(files, f)
	}
	if a.lock != nil {
		files = append(files, handover.File{Name: fileLock, File: a.lock})
	}
	passed, pass, err := handover.Pair(filePassed)
	if err != nil {
		return nil, err
	}
	files = append(files, passed)
	if a.reclaim == nil {
		return a.start(ctx, files, pass)
	}
	pipe, callsOut, err := handover.Pipe(fileCalls)
	if err != nil {
		return nil, errors.Join(err, pass.Close())
	}
	successor, err := a.start(ctx, append(files, pipe), pass)
	if err = errors.Join(err, pipe.File.Close()); err != nil {
		return nil, errors.Join(err, callsOut.Close())
	}
	a.callsOut = callsOut
	return successor, nil
}

// start starts the successor; pass is for the connections that it will take over.
func (a *agent) start(ctx context.Context, files []handover.File, pass *net.UnixConn) (*handover.Successor, error) {
	successor, err := handover.Start(ctx, a.opt.Executable, a.opt.Args, files)
	if err != nil {
		return nil, errors.Join(err, pass.Close())
	}
	a.pass = pass
	return successor, nil
}

// takeOver serves the calls that the previous process passes on.
func (a *agent) takeOver(inherited *handover.Inheritance) {
	file, _ := inherited.Take(filePassed)
	if file == nil {
		return
	}
	from, err := handover.Connection(file)
	if err != nil {
		a.log.Warn("calls in flight stay with the old process", zap.Error(err))
		return
	}
	a.proxy.TakeOver(from)
}
