package proxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/cleave-cri/cleave/proxy/h2relay"
)

// AnswerFunc gets one encoded answer of the runtime and returns the one for the caller, or nil to
// pass the runtime's own unchanged.
//
// It is called once for the answer of a unary call and once for each message of a stream. It uses
// values that are ready: no I/O, no waiting. It must not write to answer and may keep it. An error,
// a panic, or taking longer than [InterceptLimit] has the same effect as nil, and is counted.
type AnswerFunc func(ctx context.Context, answer []byte) ([]byte, error)

// RequestFunc is for the requests of a call what an [AnswerFunc] is for its answers, in all points.
type RequestFunc func(ctx context.Context, request []byte) ([]byte, error)

// GateFunc delays a call until it may be made, at most for [GateLimit], when ctx is done. Its error
// is the answer: code and message of a grpc status are passed on, any other error becomes
// Unavailable. After a panic the call passes, and that is counted. [h2relay.OriginOf] tells the
// caller from ctx.
type GateFunc func(ctx context.Context) error

// HoldFunc delays a call until it may be made, like a [GateFunc], depending on its request, which
// it must not change. The returned function is called when the call has ended, and the caller gets
// the end of the call once it returns; nil if it is not needed. It is called for the first request
// of a call.
type HoldFunc = func(ctx context.Context, request []byte) (ended func(), err error)

// WatchFunc is a [HoldFunc] that can also end the call after it was made. The first error that is sent
// on abort, which does not block, cancels the call for the runtime, and is the caller's answer after ended. That
// still works from ended, in place of the runtime's success.
type WatchFunc func(ctx context.Context, request []byte, abort chan<- error) (ended func(), err error)

// Chain returns an AnswerFunc that applies two: the second gets the answer of the first, or the
// original answer if the first failed. The first may be nil.
func Chain(first, second AnswerFunc) AnswerFunc {
	if first == nil {
		return second
	}
	return func(ctx context.Context, answer []byte) ([]byte, error) {
		better, err := first(ctx, answer)
		if err != nil {
			better = nil
			if half := (halfError{}); errors.As(err, &half) {
				better = half.answer
			}
		}
		if better != nil {
			answer = better
		}
		best, nextErr := second(ctx, answer)
		if best == nil || nextErr != nil {
			best = better
		}
		if err = errors.Join(err, nextErr); err != nil && best != nil {
			return nil, halfError{best, err}
		}
		return best, err
	}
}

// ChainHolds combines two HoldFuncs: the second is called if the first allows the call. If the
// second panics, the call is made and the first is not told of its end. The first may be nil.
func ChainHolds(first, second HoldFunc) HoldFunc {
	if first == nil {
		return second
	}
	return func(ctx context.Context, request []byte) (func(), error) {
		ended, err := first(ctx, request)
		if err != nil {
			return nil, err
		}
		if ended == nil {
			ended = func() {}
		}
		later, err := second(ctx, request)
		if err != nil {
			ended()
			return nil, err
		}
		if later == nil {
			return ended, nil
		}
		return func() { later(); ended() }, nil
	}
}

// halfError is the error of one of two chained AnswerFuncs, with the answer of the other.
type halfError struct {
	answer []byte
	error
}

const (
	// InterceptLimit is how long an answer is delayed for an AnswerFunc, including the wait
	// for a slot. It guards against bugs. A correct one takes microseconds, but on a busy node it
	// waits far longer for a core, and the runtime's own answer may be wrong.
	InterceptLimit = time.Second

	// hangingLimit takes the place of InterceptLimit while an AnswerFunc that exceeded its limit
	// has not returned, so that one that hangs does not delay every call that long.
	hangingLimit = 50 * time.Millisecond

	// GateLimit is how long a GateFunc or a HoldFunc may delay a call.
	GateLimit = 5 * time.Second

	// interceptsAtOnce bounds the AnswerFuncs that run concurrently, including those past
	// their limit, so that one that hangs can't pile up goroutines.
	interceptsAtOnce = 32
)

// The reasons why an interceptor gave no answer. For requests and gates a prefix says so.
const (
	reasonError = "error"
	reasonPanic = "panic"
	reasonSlow  = "slow"
	reasonBusy  = "busy"

	ofRequest = "request "
	ofGate    = "gate "
	ofHold    = "hold "
)

// guard runs AnswerFuncs and the other functions so that their failures do no harm.
type guard struct {
	answers   map[string]AnswerFunc
	fallbacks map[string]AnswerFunc
	requests  map[string]RequestFunc
	gates     map[string]GateFunc
	holds     map[string]HoldFunc
	watches   map[string]WatchFunc
	limits    map[string]time.Duration

	counters *counters
	log      *zap.Logger
	slots    chan struct{}
	// hanging counts the AnswerFuncs that have exceeded their limit and not returned.
	hanging atomic.Int32
}

func newGuard(cfg Config, c *counters, log *zap.Logger) *guard {
	return &guard{
		answers: cfg.Interceptors, fallbacks: cfg.Fallbacks, requests: cfg.Requests, gates: cfg.Gates, holds: cfg.Holds, watches: cfg.Watches,
		limits: cfg.HoldLimits, counters: c, log: log, slots: make(chan struct{}, interceptsAtOnce),
	}
}

// intercept returns what changes or delays one call of a method, nil if nothing does.
func (g *guard) intercept(method string) *h2relay.Interceptor {
	answer, ask, gate, hold := g.answers[method], g.requests[method], g.gates[method], g.holds[method]
	watch := g.watches[method]
	if answer == nil && ask == nil && gate == nil && hold == nil && watch == nil {
		return nil
	}
	call := &h2relay.Interceptor{}
	if watch != nil {
		abort := make(chan error, 1)
		call.Abort = abort
		hold = ChainHolds(hold, func(ctx context.Context, request []byte) (func(), error) { return watch(ctx, request, abort) })
	}
	if answer != nil {
		call.Answer = func(ctx context.Context, message []byte) []byte {
			return g.change(ctx, method, "", answer, g.fallbacks[method], message)
		}
	}
	if ask == nil && gate == nil && hold == nil {
		return call
	}
	first := true
	call.Request = func(ctx context.Context, message []byte) (changed []byte, err error) {
		begins := first
		first = false
		if begins && gate != nil {
			if err := g.wait(ctx, method, ofGate, gate); err != nil {
				return nil, err
			}
		}
		if ask != nil {
			changed = g.change(ctx, method, ofRequest, AnswerFunc(ask), nil, message)
		}
		if changed != nil {
			message = changed
		}
		if begins && hold != nil {
			err = g.wait(ctx, method, ofHold, func(ctx context.Context) (err error) {
				call.End, err = hold(ctx, message)
				return err
			})
		}
		return changed, err
	}
	return call
}

// wait returns when a gate or a hold lets the call pass, or with the error to answer with.
func (g *guard) wait(ctx context.Context, method, kind string, fn GateFunc) (err error) {
	defer func() {
		if p := recover(); p != nil {
			g.count(method, kind+reasonPanic, panicError{p})
			err = nil
		}
	}()
	limited, cancel := context.WithTimeout(ctx, cmp.Or(g.limits[method], GateLimit))
	defer cancel()
	return refusal(ctx, fn(limited))
}

// refusal is the caller's error for the error of a gate or hold.
func refusal(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	if ctx.Err() != nil {
		return status.FromContextError(ctx.Err()).Err()
	}
	if _, ok := status.FromError(err); ok {
		return err
	}
	return status.Errorf(codes.Unavailable, "cleave: %v", err)
}

// change returns the result of fn for a message, nil if the message stays as it is. If fn fails,
// the result is that of the fallback, if there is one.
func (g *guard) change(ctx context.Context, method, kind string, fn, fallback AnswerFunc, message []byte) []byte {
	better, reason, err := g.run(ctx, fn, message)
	if reason != "" {
		g.count(method, kind+reason, err)
		if better == nil && fallback != nil {
			better = g.fallBack(ctx, method, fallback, message)
		}
	}
	return better
}

// fallBack runs a fallback in the present goroutine: all slots may be taken.
func (g *guard) fallBack(ctx context.Context, method string, fn AnswerFunc, answer []byte) (better []byte) {
	defer func() {
		if p := recover(); p != nil {
			g.count(method, reasonPanic, panicError{p})
			better = nil
		}
	}()
	better, err := fn(ctx, answer)
	if err != nil {
		g.count(method, reasonError, err)
	}
	return better
}

func (g *guard) count(method, reason string, err error) {
	if first := g.counters.fallBack(method, reason); first {
		g.log.Warn("an interceptor failed, and the call went on without it; further failures are only counted",
			zap.String("method", method), zap.String("reason", reason), zap.Error(err))
	}
}

// run returns the answer of fn, or the reason why there is none.
func (g *guard) run(ctx context.Context, fn AnswerFunc, answer []byte) (_ []byte, reason string, _ error) {
	within := InterceptLimit
	if g.hanging.Load() > 0 {
		within = hangingLimit
	}
	limit := time.NewTimer(within)
	defer limit.Stop()
	select {
	case g.slots <- struct{}{}:
	case <-limit.C:
		return nil, reasonBusy, fmt.Errorf("%d interceptors are running already", interceptsAtOnce)
	}
	type result struct {
		answer []byte
		err    error
	}
	// The channel holds one result, so that a late fn never blocks on it.
	done := make(chan result, 1)
	// A fn that exceeds its limit can't be stopped, only abandoned: its goroutine ends with it, and
	// the slots bound their number.
	go func() {
		defer func() { <-g.slots }()
		defer func() {
			if p := recover(); p != nil {
				done <- result{err: panicError{p}}
			}
		}()
		a, err := fn(ctx, answer)
		done <- result{a, err}
	}()
	select {
	case r := <-done:
		switch {
		case r.err == nil:
			return r.answer, "", nil
		case errors.As(r.err, &panicError{}):
			return nil, reasonPanic, r.err
		default:
			half := halfError{}
			errors.As(r.err, &half)
			return half.answer, reasonError, r.err
		}
	case <-limit.C:
		g.hanging.Add(1)
		go func() { <-done; g.hanging.Add(-1) }() // ends with fn
		return nil, reasonSlow, fmt.Errorf("no result within %s", within)
	}
}

// panicError is a recovered panic of an AnswerFunc.
type panicError struct{ value any }

func (e panicError) Error() string { return fmt.Sprintf("panic: %v", e.value) }
