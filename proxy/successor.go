package proxy

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/proxy/unixsock"
)

// The messages between the two processes of a handover, on a unix socket. The successor begins with
// the format that it understands. For each connection the predecessor sends the length of its
// state, the sockets, and the state; the successor answers with formatState once it serves the
// connection, and with another byte if it can't. Without a state the socket is that of an earlier
// process, which then passes on its connections directly.
const (
	// formatState is the version of the state of a connection. Processes with different versions
	// pass on none.
	formatState = 1
	// mostState bounds the state of a connection: it contains what was received and not forwarded.
	mostState = 64 << 20
	// passTimeout bounds how long the other process may take for a message.
	passTimeout = 5 * time.Second
)

// successor is the process that takes over connections.
type successor struct{ conn *net.UnixConn }

// greetSuccessor returns the successor at the other end of a socket, an error if it takes over no
// connections.
func greetSuccessor(conn *net.UnixConn) (*successor, error) {
	var format [1]byte
	err := conn.SetReadDeadline(time.Now().Add(passTimeout))
	if err == nil {
		_, err = io.ReadFull(conn, format[:])
	}
	if err == nil && format[0] != formatState {
		err = fmt.Errorf("it understands format %d, this process %d", format[0], formatState)
	}
	return &successor{conn: conn}, err
}

// Take implements [h2relay.Successor].
func (s *successor) Take(state []byte, conns []net.Conn) error {
	if len(conns) > unixsock.MostSockets || len(state) > mostState {
		return fmt.Errorf("pass on a connection: %d sockets and %d bytes are too much", len(conns), len(state))
	}
	if err := s.conn.SetDeadline(time.Now().Add(passTimeout)); err != nil {
		return fmt.Errorf("pass on a connection: %w", err)
	}
	size := binary.BigEndian.AppendUint32(nil, uint32(len(state)))
	if err := unixsock.Send(s.conn, size, conns); err != nil {
		return fmt.Errorf("pass on a connection: %w", err)
	}
	if _, err := s.conn.Write(state); err != nil {
		// The successor has half a message.
		return fmt.Errorf("pass on a connection: %w", errors.Join(err, s.conn.Close()))
	}
	var answer [1]byte
	_, err := io.ReadFull(s.conn, answer[:])
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return nil // it may serve the connection already, and two processes must not
	case err != nil:
		return fmt.Errorf("pass on a connection: %w", err)
	case answer[0] != formatState:
		return errors.New("pass on a connection: the new process can't serve it")
	}
	return nil
}

// Close implements [h2relay.Successor].
func (s *successor) Close() error { return s.conn.Close() }

// receive returns the next connection that the predecessor passes on. begun is called when it has
// the first bytes.
func receive(from *net.UnixConn, begun func() error) (state []byte, conns []net.Conn, err error) {
	var size [4]byte
	n, conns, err := unixsock.Receive(from, size[:])
	if err == nil {
		err = begun()
	}
	defer func() {
		if err != nil {
			for _, conn := range conns {
				_ = conn.Close() //nolint:errcheck // the predecessor keeps its own
			}
		}
	}()
	if err != nil {
		return nil, conns, err
	}
	if _, err := io.ReadFull(from, size[n:]); err != nil {
		return nil, conns, err
	}
	length := binary.BigEndian.Uint32(size[:])
	if length > mostState {
		return nil, conns, fmt.Errorf("a state of %d bytes", length)
	}
	state = make([]byte, length)
	_, err = io.ReadFull(from, state)
	return state, conns, err
}

// TakeOver serves the connections that the previous process passes on, until that process closes
// the socket. It returns at once.
func (s *Server) TakeOver(from *net.UnixConn) {
	if _, err := from.Write([]byte{formatState}); err != nil {
		s.log.Warn("calls in flight stay with the old process", zap.Error(errors.Join(err, from.Close())))
		return
	}
	s.receiveFrom(from)
}

func (s *Server) receiveFrom(conn *net.UnixConn) {
	p := &predecessor{conn: conn, ended: make(chan struct{})}
	s.mu.Lock()
	s.old = append(s.old, p)
	s.mu.Unlock()
	go func() {
		defer close(p.ended)
		for p.receive(s.takeOver) {
		}
	}()
}

// predecessor is an old process that passes on its connections.
type predecessor struct {
	conn  *net.UnixConn
	ended chan struct{}

	mu sync.Mutex
	// busy says that a message is being handled, leaving that another process receives the next
	// one; guarded by mu.
	busy, leaving bool
}

// receive handles the next message, and reports whether there may be another. The socket stays open
// if another process receives that.
func (p *predecessor) receive(take func(state []byte, conns []net.Conn) byte) (more bool) {
	state, conns, err := receive(p.conn, p.begin)
	p.mu.Lock()
	leaving := p.leaving && !p.busy
	p.mu.Unlock()
	if leaving {
		return false
	}
	if err == nil {
		_, err = p.conn.Write([]byte{take(state, conns)})
	}
	if err != nil {
		_ = p.conn.Close() //nolint:errcheck // the old process serves what it still has
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.busy = false
	return !p.leaving && p.conn.SetReadDeadline(time.Time{}) == nil
}

// begin is called when a message has begun.
func (p *predecessor) begin() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.busy = true
	return p.conn.SetReadDeadline(time.Now().Add(passTimeout))
}

// leave stops receiving between two messages.
func (p *predecessor) leave() {
	p.mu.Lock()
	p.leaving = true
	if !p.busy {
		_ = p.conn.SetReadDeadline(time.Now()) //nolint:errcheck // then it is closed
	}
	p.mu.Unlock()
	<-p.ended
}

// takeOver serves a connection in a goroutine of its own, and returns the answer for the previous
// process.
func (s *Server) takeOver(state []byte, conns []net.Conn) (answer byte) {
	if len(state) == 0 && len(conns) == 1 {
		if earlier, ok := conns[0].(*net.UnixConn); ok {
			s.receiveFrom(earlier)
			return formatState
		}
	}
	answers := make(chan byte, 1)
	go func() {
		s.counters.connections.Add(1)
		defer s.counters.connections.Add(-1)
		if err := s.relay.ServeTaken(state, conns, func() { answers <- formatState }); err != nil {
			s.log.Warn("a connection stays with the old process", zap.Error(err))
			answers <- 0
		}
	}()
	return <-answers
}

// oldest removes and returns one of the processes that pass on connections to this one, nil if
// there is none.
func (s *Server) oldest() *predecessor {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.old) == 0 {
		return nil
	}
	p := s.old[0]
	s.old = s.old[1:]
	return p
}

// passOn lets the successor receive what earlier processes pass on, so that this one need not wait
// for them.
func (s *Server) passOn(to *successor) {
	for p := s.oldest(); p != nil; p = s.oldest() {
		p.leave()
		if to != nil {
			_ = to.Take(nil, []net.Conn{p.conn}) //nolint:errcheck // the old process serves what it still has
		}
		_ = p.conn.Close() //nolint:errcheck // a duplicate, or no longer needed
	}
}
