package health

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/internal/lib/wait"
)

// probeLimit is how long a question to a filesystem is waited for.
const probeLimit = 2 * time.Second

// probes runs questions that may hang on a disk. One that hangs is not asked again until it has returned.
type probes struct {
	mu sync.Mutex
	// pending has the time at which each unanswered question was asked; guarded by mu.
	pending map[string]time.Time
}

// silenceError is the error of a question without an answer.
type silenceError struct{ since time.Time }

func (e silenceError) Error() string { return "no answer since " + e.since.Format(time.RFC3339) }

// probe returns the answer to the question with a name, or a [silenceError].
func probe[T any](ctx context.Context, p *probes, name string, question func() (T, error)) (T, error) {
	return probeWithin(ctx, probeLimit, p, name, question)
}

// probeWithin is [probe] with a time limit of its own.
func probeWithin[T any](ctx context.Context, limit time.Duration, p *probes, name string, question func() (T, error)) (none T, _ error) {
	asked, isNew := p.begin(name)
	if !isNew {
		return none, silenceError{asked}
	}
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	answer, err := wait.Call(limited, func() (_ T, err error) {
		defer p.end(name)
		defer func() {
			if fault := recover(); fault != nil { // it would take the proxy down
				err = fmt.Errorf("check %s: %v", name, fault)
			}
		}()
		return question()
	})
	if errors.Is(err, context.DeadlineExceeded) {
		return none, silenceError{asked}
	}
	return answer, err
}

func (p *probes) begin(name string) (asked time.Time, isNew bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if since, hangs := p.pending[name]; hangs {
		return since, false
	}
	if p.pending == nil {
		p.pending = map[string]time.Time{}
	}
	p.pending[name] = time.Now()
	return p.pending[name], true
}

func (p *probes) end(name string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.pending, name)
}
