// Package h2relay forwards calls as HTTP/2 frames: each caller's connection has
// its own connection to the server behind it, and the goroutine that reads a
// frame from one also writes it to the other. Messages are not decoded, and
// headers are only read for the method. That is the shortest way through a
// process that can still tell calls apart: when the server behind goes away only
// the calls end, not the callers' connections.
//
// Everything that belongs to a connection is handled here, hop by hop: header
// compression, the connection's flow-control window, pings, GOAWAY. Everything
// that belongs to a call passes from end to end: header fields, messages,
// trailers, resets, and the stream's flow-control window, so that a caller that
// does not read blocks only the server that writes to it (RFC 9113, sections
// 4.3, 5.2, 6).
//
// Calls with an [Interceptor] differ in their messages: these are held until they
// are whole, in a goroutine of the call's own, and may be changed or delayed. The
// stream's flow-control windows then are between each side and the relay.
//
// At a handover, connections whose calls don't end soon continue in another process
// ([Successor]): each has its own connection to the server, so both sides move with the
// state of their streams.
//
// It knows gRPC only for held messages and for the answers that it gives itself, and
// nothing of the CRI. Only proxy may import it.
package h2relay

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"go.uber.org/zap"
)

// NoStatus is the status of a call that ended without one: it was reset, or its
// connection ended.
const NoStatus = -1

// Config is the configuration of a relay.
type Config struct {
	// Dial connects to the server behind. It must be fast: it blocks the calls of
	// the caller's connection.
	Dial func(context.Context) (net.Conn, error)
	// Intercept returns what changes or delays a new call of a method,
	// "/service/method", nil if it is only forwarded.
	Intercept func(method string) *Interceptor
	// Endless reports whether calls of a method do not end by themselves. Such
	// calls are ended when draining begins.
	Endless func(method string) bool
	// Begin counts a call of a method, "/service/method"; the returned function ends
	// it, with the status that the caller got, NoStatus if there was none. Both are
	// called under a lock: they must not block, nor call the relay.
	Begin func(method string) func(code int)
	// Peek, unless nil, gets the first bytes of each call's request, which it must not keep. It may
	// return a function to call when the call has ended here. Both are called as Begin is.
	Peek func(method string, data []byte) (ended func())
	// Failed, unless nil, gets the message of each error that the server answers with, still
	// percent-encoded. It is called as Begin is.
	Failed func(method, message string)
	// Peer is the name of the server behind in messages, for instance "container
	// runtime at unix:///run/containerd/containerd.sock".
	Peer string
	// Log receives the messages.
	Log *zap.Logger
}

const (
	// prefaceTimeout bounds how long a caller may take to send the HTTP/2 preface.
	// Callers on the same machine do so at once, unless they are starved.
	prefaceTimeout = 20 * time.Second

	// drainTimeout bounds how long a caller may take to acknowledge that it was
	// asked to leave.
	drainTimeout = 2 * time.Second

	// settingsTimeout bounds how long the server behind may take to send its
	// settings after it has accepted a connection.
	settingsTimeout = 5 * time.Second

	// abortGrace is how long callers may take to read the status of aborted calls.
	abortGrace = 2 * time.Second

	// callerWindowBytes is the connection's flow-control window for data from a
	// caller: it bounds how much is kept for a server that does not read.
	callerWindowBytes = 1 << 20

	// serverWindowBytes is the connection's window for data from servers. None of
	// that is kept: the window only has to be large enough not to slow them down.
	serverWindowBytes = 4 << 20

	// inputBytes is the most that is read from a connection at once: seven frames of
	// 16 KiB, the largest that a peer may send by default, and part of another.
	inputBytes = 128 << 10

	// outputBytes is the size of the write buffer. Larger data is written directly
	// from the read buffer.
	outputBytes = 32 << 10

	// sendBytes is how much written data the kernel may keep while the other side
	// has not read it; it reserves twice that for its own use, and never more than
	// the node allows (net.core.wmem_max, usually 208 KiB). If the buffer is full
	// the relay waits and is woken for each piece that is read: the larger the
	// buffer, the fewer the context switches, which are most of the cost of bulk
	// data here.
	sendBytes = 2 << 20
)

// The messages of calls that end here.
const (
	messageStopping = "cleave is stopping or was replaced by a new process; call again"
	messageAborted  = "cleave stopped before the container runtime answered; call again"
)

// Relay forwards the calls of many callers. Create it with [New].
type Relay struct {
	cfg Config

	mu       sync.Mutex
	callers  map[*caller]struct{} // guarded by mu
	draining bool                 // guarded by mu
	stopping bool                 // draining without a successor; guarded by mu
	ended    sync.WaitGroup
}

// New returns a relay without callers.
func New(cfg Config) *Relay {
	return &Relay{cfg: cfg, callers: map[*caller]struct{}{}}
}

// ServeConn serves a caller's connection until it ends, and closes it. taken is
// called as soon as [Relay.Drain] covers the connection.
func (r *Relay) ServeConn(conn net.Conn, taken func()) {
	roomy(conn)
	c := newCaller(r, conn)
	r.serve(c, taken, func() error { return c.serve(c.greet) })
}

func (r *Relay) serve(c *caller, taken func(), serve func() error) {
	r.mu.Lock()
	r.callers[c] = struct{}{}
	r.ended.Add(1)
	draining, stopping := r.draining, r.stopping
	r.mu.Unlock()
	taken()
	defer r.ended.Done()
	defer func() {
		r.mu.Lock()
		delete(r.callers, c)
		r.mu.Unlock()
	}()
	if draining {
		c.drain(stopping)
	}
	if err := serve(); err != nil && !errors.Is(err, net.ErrClosed) {
		r.cfg.Log.Debug("a caller's connection ended", zap.Error(err))
	}
}

// Drain asks all callers to make their next call elsewhere (HTTP/2 GOAWAY), and
// waits for the calls in flight. A successor, if there is one, takes over the
// connections whose calls don't end soon; without one the endless calls are ended. If
// ctx is done first, the calls still in flight are answered with Unavailable and the
// context's cause is returned. After the call, only connections that were already
// accepted may be passed to ServeConn; their callers are asked at once.
func (r *Relay) Drain(ctx context.Context, to Successor) error {
	r.mu.Lock()
	r.draining, r.stopping = true, to == nil
	for c := range r.callers {
		c.drain(r.stopping)
	}
	r.mu.Unlock()

	done := make(chan struct{})
	go func() { defer close(done); r.ended.Wait() }()
	if r.passUntil(ctx, done, to) {
		return nil
	}
	r.mu.Lock()
	callers := make([]*caller, 0, len(r.callers))
	for c := range r.callers {
		callers = append(callers, c)
	}
	r.mu.Unlock()
	var aborts sync.WaitGroup
	defer aborts.Wait()
	for _, c := range callers {
		// A caller that does not read its answer must not delay the others.
		aborts.Go(c.abort)
	}
	grace := time.NewTimer(abortGrace)
	defer grace.Stop()
	select {
	case <-done:
	case <-grace.C:
		for _, c := range callers {
			c.close()
		}
		<-done
	}
	return context.Cause(ctx)
}

// passUntil passes connections to a successor, and returns true when none is left,
// false if ctx is done first.
func (r *Relay) passUntil(ctx context.Context, done <-chan struct{}, to Successor) bool {
	var tick <-chan time.Time
	if to != nil {
		ticker := time.NewTicker(passEvery)
		defer ticker.Stop()
		tick = ticker.C
		defer func() {
			if tick != nil {
				_ = to.Close() //nolint:errcheck // nothing is lost with it
			}
		}()
	}
	for {
		select {
		case <-done:
			return true
		case <-ctx.Done():
			return false
		case <-tick:
			if !r.passAll(to) {
				_ = to.Close() //nolint:errcheck // nothing is lost with it
				tick = nil
			}
		}
	}
}

// catch turns a panic into an error; it is deferred.
func (r *Relay) catch(err *error) {
	if p := recover(); p != nil {
		*err = fmt.Errorf("panic: %v", p)
		r.cfg.Log.Error("forwarding broke and this connection ends, report this as a bug of cleave", zap.Any("panic", p), zap.Stack("stack"))
	}
}

// roomy enlarges the kernel's send buffer of a connection.
func roomy(conn net.Conn) {
	if c, ok := conn.(interface{ SetWriteBuffer(bytes int) error }); ok {
		_ = c.SetWriteBuffer(sendBytes) //nolint:errcheck // it is only slower then
	}
}
