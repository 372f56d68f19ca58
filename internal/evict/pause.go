package evict

import (
	"context"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/internal/evict/memory"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node/cluster"
	"github.com/cleave-cri/cleave/kube"
)

// markWait is how long deletions wait at startup while the pause label or annotation (mark) is not
// known yet.
const markWait = 10 * time.Second

// PauseState says who wants deletions and evictions paused.
type PauseState struct {
	memory.Pause
	// Lost is why it is not known whether there was a pause before the start; empty if it is.
	Lost string
	// Starting says that the node's marks are still awaited.
	Starting bool
}

// On says whether there is a pause.
func (s PauseState) On() bool { return s.Since != nil || s.Node != "" || s.Lost != "" || s.Starting }

// Set is s after an operator has paused or resumed.
func (s PauseState) Set(on bool, now time.Time) PauseState {
	if s.Lost = ""; !on {
		s.Since = nil
	} else if s.Since == nil {
		s.Since = &now
	}
	return s
}

// Pause stops a loop's deletions and evictions at once, including those in progress as far as they can
// be cancelled. The loop continues to decide and to record. Its methods may be called from several
// goroutines. The zero Pause is off.
type Pause struct {
	stateDir string
	// changed gets each new state that an operator or the node's marks have brought about.
	changed func(PauseState)
	log     *zap.Logger
	// saveMu is held while the state is saved: the last write has to be the latest state.
	saveMu sync.Mutex

	mu sync.Mutex
	// All of these are guarded by mu. requested says that an operator has paused or resumed this
	// process, marked that the API server has reported the node's marks, and restored that the saved
	// state was read.
	state                       PauseState
	requested, marked, restored bool
	cancels                     map[*context.CancelCauseFunc]struct{}
}

// NewPause returns a pause that is on until [Pause.AwaitMarks] ends, or the marks are known.
func NewPause(stateDir string, changed func(PauseState), log *zap.Logger) *Pause {
	return &Pause{stateDir: stateDir, changed: changed, log: log, state: PauseState{Starting: true}}
}

// State is the present state.
func (p *Pause) State() PauseState {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.state
}

// update changes the state, and applies it before it returns.
func (p *Pause) update(change func(*PauseState)) (before, after PauseState) {
	p.mu.Lock()
	defer p.mu.Unlock()
	before = p.state
	if change(&p.state); p.state.On() {
		for cancel := range p.cancels {
			(*cancel)(ErrPaused)
		}
	}
	return before, p.state
}

// during returns a context that a pause cancels. The caller calls end when it is done.
func (p *Pause) during(ctx context.Context) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	p.update(func(*PauseState) {
		if p.cancels == nil {
			p.cancels = map[*context.CancelCauseFunc]struct{}{}
		}
		p.cancels[&cancel] = struct{}{}
	})
	return ctx, func() {
		p.update(func(*PauseState) { delete(p.cancels, &cancel) })
		cancel(nil)
	}
}

// Restore reads the saved state. What an operator or the API server has said since the start counts more.
func (p *Pause) Restore() error {
	saved, lost, err := memory.ReadPause(p.stateDir)
	if err != nil {
		return err
	}
	var requested bool
	_, now := p.update(func(s *PauseState) {
		if p.restored, requested = true, p.requested; !requested {
			s.Since, s.Lost = saved.Since, lost
		}
		if !p.marked {
			s.Node = saved.Node
		}
	})
	if requested || now.Node != saved.Node { // that could not be saved until now
		if err := p.save(); err != nil {
			p.log.Warn("the pause is not saved and ends with the next restart", zap.Error(err))
		}
	}
	return nil
}

func (p *Pause) save() error {
	p.saveMu.Lock()
	defer p.saveMu.Unlock()
	return memory.WritePause(p.stateDir, p.State().Pause)
}

// Set begins or ends an operator's pause. The error says that it will not outlast a restart.
func (p *Pause) Set(on bool) (PauseState, error) {
	before, after := p.update(func(s *PauseState) { p.requested, *s = true, s.Set(on, time.Now()) })
	if after != before {
		p.changed(after)
	}
	return after, p.save()
}

// AwaitMarks ends the wait for the node's marks, which may never arrive: at once for a kubelet without an
// API server, and otherwise some seconds after the start.
func (p *Pause) AwaitMarks(ctx context.Context, k *cluster.Kubernetes, started time.Time) {
	if wait.On(ctx, k.Found()) && (k.Standalone() || wait.For(ctx, markWait-time.Since(started), nil)) {
		p.update(func(s *PauseState) { s.Starting = false })
	}
}

// FollowMarks pauses and resumes by the node's marks, until ctx ends. changed is called for each change of the node.
func (p *Pause) FollowMarks(ctx context.Context, client *kube.Client, changed func()) {
	logged := ""
	client.WatchPause(ctx, func(mark string, err error) {
		if err == nil {
			logged = ""
			p.Mark(mark)
			changed()
		} else if err.Error() != logged { // the last known marks hold
			logged = err.Error()
			p.log.Warn("reading the node's pause marks failed", zap.Error(err))
		}
	})
}

// Mark sets the node's mark that asks for a pause; it is empty if there is none.
func (p *Pause) Mark(mark string) {
	var restored bool
	before, after := p.update(func(s *PauseState) { restored, p.marked, s.Node, s.Starting = p.restored, true, mark, false })
	if before.Node == after.Node {
		return
	}
	if p.changed(after); !restored {
		return // saving now would overwrite an operator's pause from before the start
	}
	if err := p.save(); err != nil {
		p.log.Warn("the node's pause mark is not saved and ends with the next restart", zap.Error(err))
	}
}
