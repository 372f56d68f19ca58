package daemon

import (
	"context"
	"errors"
	"net"
	"os"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/daemon/handover"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/proxy/unixsock"
)

// The names under which a process passes its files to its successor.
const (
	fileListen  = "listen"
	fileControl = "control"
	fileLock    = "lock"
	fileCalls   = "calls"  // reports the images that the predecessor's calls named, after its last answer
	filePassed  = "passed" // passes on the connections whose calls don't end soon
)

// succession has the channels of a handover: from the commands that ask for it, from the last process and to the next.
type succession struct {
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

// requestHandover asks the process to hand over. It returns when that is done, or
// with the reason why the process continues.
func (p *process) requestHandover(ctx context.Context) (any, error) {
	if p.opt.NoProxy {
		return nil, errors.New("this cleave runs in a pod: change it with `helm upgrade`")
	}
	return p.succession.request(ctx)
}

// request passes a request to the serving loop, and waits for its outcome.
func (s *succession) request(ctx context.Context) (any, error) {
	told := make(chan outcome, 1)
	select {
	case s.requests <- told:
	case <-s.handedOver:
		return nil, errors.New("another handover has just ended; run the command again if its program or configuration was not the newest")
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	select {
	case o := <-told:
		return api.Handover{PID: o.pid}, o.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// startSuccessor starts a successor and reports it to the service manager.
func (p *process) startSuccessor(ctx context.Context) (*handover.Successor, error) {
	p.manager.Reloading("A new process takes over")
	successor, err := p.handOver(ctx)
	if err != nil {
		err = unixsock.Shortage(err)
		p.log.Error("no new process took over, this one goes on", zap.Error(err))
		p.manager.Ready("No new process took over, the old one goes on: " + err.Error())
		return nil, err
	}
	p.log.Info("a new process has taken over", zap.Int("successor", successor.PID), zap.Duration("grace", handoverGrace))
	return successor, nil
}

// watchSuccessor calls died if a successor ends unexpectedly. systemd does not notice
// that while this process is the successor's parent; so this process becomes the
// main process again, and ends soon.
func (p *process) watchSuccessor(successor *handover.Successor, died func(error)) {
	go func() { // it ends with the process; nothing waits for it
		if err := successor.Wait(); err != nil {
			p.log.Error("the new process is gone; this one ends soon, so that another is started", zap.Error(err))
			died(err) // first: the reports below may cause the last call to end at once
			p.manager.Main("The new process is gone; the old one answers its last calls, then another is started")
		}
	}()
}

// giveUpLock closes this process's descriptor of the lock. From then on the
// successor alone holds it: if it dies while this process still drains, a new
// cleave can start.
func (p *process) giveUpLock() {
	if p.lock == nil {
		return
	}
	if err := p.lock.Close(); err != nil {
		p.log.Warn("releasing the lock of the state folder failed", zap.Error(err))
	}
	p.lock = nil
}

// handOver starts a successor on the same sockets.
func (p *process) handOver(ctx context.Context) (*handover.Successor, error) {
	// The successor reads the state once, at its start; whatever this process writes later is
	// too late.
	if p.observer != nil {
		if err := p.observer.Save(ctx); err != nil {
			p.log.Warn("saving the state for the new process failed, it knows less of the host's writers", zap.Error(err))
		}
		if err := p.inspector.Peaks.Save(ctx); err != nil {
			p.log.Warn("saving the state for the new process failed, it knows less of workloads", zap.Error(err))
		}
	}
	if p.reclaim != nil {
		if err := p.reclaim.Files().Save(ctx); err != nil {
			p.log.Warn("saving the state for the new process failed, it knows less of images", zap.Error(err))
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
	for name, s := range map[string]*socket{fileListen: p.sockets.listen, fileControl: p.sockets.control} {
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
	if p.lock != nil {
		files = append(files, handover.File{Name: fileLock, File: p.lock})
	}
	passed, pass, err := handover.Pair(filePassed)
	if err != nil {
		return nil, err
	}
	files = append(files, passed)
	if p.reclaim == nil {
		return p.start(ctx, files, pass)
	}
	pipe, callsOut, err := handover.Pipe(fileCalls)
	if err != nil {
		return nil, errors.Join(err, pass.Close())
	}
	successor, err := p.start(ctx, append(files, pipe), pass)
	if err = errors.Join(err, pipe.File.Close()); err != nil {
		return nil, errors.Join(err, callsOut.Close())
	}
	p.succession.callsOut = callsOut
	return successor, nil
}

// start starts the successor; pass is for the connections that it will take over.
func (p *process) start(ctx context.Context, files []handover.File, pass *net.UnixConn) (*handover.Successor, error) {
	successor, err := handover.Start(ctx, p.opt.Executable, p.opt.Args, files)
	if err != nil {
		return nil, errors.Join(err, pass.Close())
	}
	p.succession.pass = pass
	return successor, nil
}

// takeOver serves the calls that the previous process passes on.
func (p *process) takeOver(inherited *handover.Inheritance) {
	file, _ := inherited.Take(filePassed)
	if file == nil {
		return
	}
	from, err := handover.Connection(file)
	if err != nil {
		p.log.Warn("calls in flight stay with the old process", zap.Error(err))
		return
	}
	p.proxy.TakeOver(from)
}

// receiveGrace is how long a process that ends still waits for its predecessor: after two handovers in
// a row it has to pass on what that one saw.
const receiveGrace = 3 * time.Second

// receiveCalls waits for the images that the predecessor's calls have named.
func (p *process) receiveCalls(ctx context.Context) {
	longer, cancel := kube.Outlast(ctx, receiveGrace)
	defer cancel()
	text, err := handover.Hear(longer, p.succession.callsIn)
	if err != nil || len(text) == 0 {
		return // the predecessor did not know them, or died: this process watches calls for a while first
	}
	p.reclaim.Files().Images().Receive(text)
}
