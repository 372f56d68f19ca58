package criocompat

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"golang.org/x/net/http2"

	"github.com/cleave-cri/cleave/proxy/unixsock"
)

// Informer decides what the kubelet is told about the node's disks.
type Informer interface {
	// Info returns the answer to a process, given by its PID. A kubelet asks once
	// or twice in its life and never again (KSS-18), so it matters which process
	// asks. Info returns when ctx is done. An error results in status 503, and
	// that kubelet has no disk figures until it is restarted.
	Info(ctx context.Context, pid int32) (Info, error)
}

// Registry knows containers by their aliases.
type Registry interface {
	// Container returns the container with an alias, or an error, [ErrUnknown] if
	// there is none, or not yet. It is called again while a request is held, five
	// times a second, and so should answer from memory. It returns when ctx is
	// done.
	Container(ctx context.Context, alias string) (Container, error)
}

// ErrUnknown says that there is no container with an alias.
var ErrUnknown = errors.New("no container has this alias")

// Config is the configuration of a server.
type Config struct {
	Informer Informer
	Registry Registry
	// Log receives the server's messages.
	Log *zap.Logger
}

// limits bound the resources that callers can use. All are set.
type limits struct {
	// waiting is how many connections may have sent nothing recognisable yet. The
	// next one replaces the oldest: real clients send at once.
	waiting int
	// say is how long a connection may take to do so.
	say time.Duration
	// closing is how long it may still take once the proxy stops.
	closing time.Duration
	// requests is how many requests are answered concurrently, including held ones.
	requests int
	// info bounds the call to the Informer. The kubelet waits, and keeps the answer for its life.
	info time.Duration
	// hold is how long a request for an unknown container is held, holds how many
	// are.
	hold  time.Duration
	holds int
	// write is how long a caller may take to read its answer.
	write time.Duration
}

// usual are the limits outside of tests.
//
// hold is a compromise: kubelets up to 1.36 ask once and never again (KSS-9), so
// that too short a hold costs a container's figures; but cAdvisor handles new
// containers one after the other, so that a container that never appears delays the
// next ones for this long, six times over with a kubelet that asks again.
var usual = limits{
	waiting: 256, say: 10 * time.Second, closing: time.Second,
	requests: 512, info: 3 * time.Minute,
	hold: 2 * time.Second, holds: 256,
	write: 10 * time.Second,
}

const (
	// headerBytes bounds a request's header; cAdvisor's are below 200 bytes.
	headerBytes = 4 << 10
	// pauseMin and pauseMax bound the pause between two lookups of a container.
	pauseMin = 20 * time.Millisecond
	pauseMax = 200 * time.Millisecond
	// callsKept is how many calls of /info are remembered.
	callsKept = 32
)

// Server answers cAdvisor's requests and passes all other connections to the proxy.
// Create it with [New], end it with [Server.Shutdown].
type Server struct {
	cfg    Config
	limits limits
	log    *zap.Logger
	http   *http.Server
	conns  *handed
	served sync.WaitGroup // the HTTP server's own serving

	requests chan struct{}
	holds    chan struct{}
	// asked, unknown and dropped count requests, answers 404 for a container, and
	// connections that were replaced or sent nothing in time.
	asked, unknown, dropped atomic.Int64

	mu      sync.Mutex
	waiting []*guest   // guarded by mu; oldest first
	calls   []InfoCall // guarded by mu; newest last
}

// guest is a connection that was not classified yet, or that uses HTTP.
type guest struct {
	*net.UnixConn
	peer unixsock.Peer
}

// New returns a server that waits for connections from [Server.Admit].
func New(cfg Config) *Server { return newServer(cfg, usual) }

func newServer(cfg Config, l limits) *Server {
	log := cfg.Log
	if log == nil {
		log = zap.NewNop()
	}
	s := &Server{
		cfg: cfg, limits: l, log: log, conns: newHanded(),
		requests: make(chan struct{}, l.requests),
		holds:    make(chan struct{}, l.holds),
	}
	s.http = &http.Server{
		Handler:                      s,
		DisableGeneralOptionsHandler: true,
		ReadHeaderTimeout:            l.say,
		ReadTimeout:                  l.say,
		WriteTimeout:                 l.say + max(l.hold, l.info) + l.write,
		MaxHeaderBytes:               headerBytes,
		ConnContext: func(ctx context.Context, conn net.Conn) context.Context {
			return context.WithValue(ctx, guestKey{}, conn)
		},
		ConnState: func(conn net.Conn, state http.ConnState) {
			if g, ok := conn.(*guest); ok && state == http.StateClosed {
				s.heard(g)
			}
		},
	}
	if std, err := zap.NewStdLogAt(log, zap.DebugLevel); err == nil {
		s.http.ErrorLog = std
	}
	// cAdvisor asks for a container once or twice in its life: keeping its
	// connections would rarely be useful.
	s.http.SetKeepAlivesEnabled(false)
	s.served.Go(func() { _ = s.http.Serve(s.conns) }) //nolint:errcheck // ends with Shutdown
	return s
}

type guestKey struct{}

// Admit accepts a new connection. The returned function examines the first bytes and
// reports whether they are gRPC, which is left to the caller, with all bytes unread.
// The server handles all other connections: it answers HTTP, and closes those that
// send nothing in time. When ctx is done, little time is left.
//
// It has the type of the proxy's Admit.
func (s *Server) Admit(conn *net.UnixConn) func(ctx context.Context) (grpc bool) {
	peer, err := unixsock.PeerOf(conn)
	if err != nil {
		return func(context.Context) bool {
			s.log.Warn("a connection is refused", zap.Error(err))
			_ = conn.Close() //nolint:errcheck // it is refused
			return false
		}
	}
	g := &guest{UnixConn: conn, peer: peer}
	s.wait(g)
	return func(ctx context.Context) bool { return s.sort(ctx, g) }
}

func (s *Server) sort(ctx context.Context, g *guest) (grpc bool) {
	grpc, err := s.ask(ctx, g.UnixConn)
	switch {
	case err != nil:
		if s.heard(g) {
			s.dropped.Add(1)
		}
		_ = g.Close() //nolint:errcheck // nothing was said on it
		s.log.Debug("a connection was closed before it said anything", zap.Int32("pid", g.peer.PID), zap.Error(err))
		return false
	case grpc:
		// If it was just replaced it is closed, and its caller connects again.
		s.heard(g)
		return true
	default:
		if !s.conns.give(g) {
			s.heard(g)
			_ = g.Close() //nolint:errcheck // the server has stopped
		}
		return false
	}
}

// ask waits for the bytes that tell gRPC from other protocols.
func (s *Server) ask(ctx context.Context, conn *net.UnixConn) (grpc bool, _ error) {
	if err := conn.SetReadDeadline(time.Now().Add(s.limits.say)); err != nil {
		return false, err
	}
	hurried := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(hurried)
		_ = conn.SetReadDeadline(time.Now().Add(s.limits.closing)) //nolint:errcheck // fails only when it is closed
	})
	err := unixsock.Peek(conn, len(http2.ClientPreface), func(first []byte) (decided bool) {
		grpc, decided = speaksGRPC(first)
		return decided
	})
	if !stop() {
		<-hurried // so that it does not set its deadline after ours
	}
	return grpc, errors.Join(err, conn.SetReadDeadline(time.Time{}))
}

// speaksGRPC classifies a connection by its first bytes: gRPC clients send HTTP/2's
// preface before anything else (RFC 9113, section 3.4).
func speaksGRPC(first []byte) (grpc, decided bool) {
	n := min(len(first), len(http2.ClientPreface))
	if string(first[:n]) != http2.ClientPreface[:n] {
		return false, true
	}
	return true, n == len(http2.ClientPreface)
}

// wait records a connection that has sent nothing yet, and closes the oldest if
// there are too many.
func (s *Server) wait(g *guest) {
	s.mu.Lock()
	var oldest *guest
	if len(s.waiting) >= s.limits.waiting {
		oldest = s.waiting[0]
		s.waiting = slices.Delete(s.waiting, 0, 1)
	}
	s.waiting = append(s.waiting, g)
	s.mu.Unlock()
	if oldest == nil {
		return
	}
	_ = oldest.Close() //nolint:errcheck // nothing was said on it
	if s.dropped.Add(1) == 1 {
		s.log.Warn("a silent connection was closed to make room; further ones are only counted",
			zap.Int32("pid", oldest.peer.PID), zap.Int("limit", s.limits.waiting))
	}
}

// heard records that a connection was classified, or is closed, and reports whether
// it was still waiting.
func (s *Server) heard(g *guest) (waited bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.Index(s.waiting, g)
	if i < 0 {
		return false
	}
	s.waiting = slices.Delete(s.waiting, i, i+1)
	return true
}

// Shutdown ends the server: HTTP connections without an answer may continue until
// ctx is done, then they are closed. The proxy that calls Admit has to be drained
// before.
func (s *Server) Shutdown(ctx context.Context) error {
	err := s.conns.Close()
	if shutErr := s.http.Shutdown(ctx); shutErr != nil {
		err = errors.Join(err, fmt.Errorf("wait for questions of the kubelet's cAdvisor: %w", shutErr), s.http.Close())
	}
	s.served.Wait()
	return err
}

// handed is the HTTP server's listener, for classified connections.
type handed struct {
	conns chan *guest
	once  sync.Once
	done  chan struct{}
}

var _ net.Listener = (*handed)(nil)

func newHanded() *handed {
	return &handed{conns: make(chan *guest), done: make(chan struct{})}
}

// give passes a connection on and reports whether the server still accepts it.
func (h *handed) give(g *guest) bool {
	select {
	case h.conns <- g:
		return true
	case <-h.done:
		return false
	}
}

// Accept implements [net.Listener].
func (h *handed) Accept() (net.Conn, error) {
	select {
	case g := <-h.conns:
		return g, nil
	case <-h.done:
		return nil, net.ErrClosed
	}
}

// Close implements [net.Listener].
func (h *handed) Close() error {
	h.once.Do(func() { close(h.done) })
	return nil
}

// Addr implements [net.Listener].
func (h *handed) Addr() net.Addr { return &net.UnixAddr{Name: "handed on", Net: "unix"} }
