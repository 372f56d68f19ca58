package h2relay

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"time"
)

// Successor is another process that takes over connections with calls in flight, so that calls that
// wait for an event outlive this process.
type Successor interface {
	// Take passes on what [Relay.ServeTaken] gets there. After an error the connection stays here.
	Take(state []byte, conns []net.Conn) error
	// Close is called when no connection will follow.
	Close() error
}

const (
	// passEvery is how often a draining relay tries to pass on its connections. Most calls end
	// before the first time.
	passEvery = 500 * time.Millisecond

	// parkTimeout bounds how long it waits for the goroutines that read a connection. One that
	// waits for the caller to read does not stop; the connection is then tried again.
	parkTimeout = time.Second
)

// callerState is a caller's connection as it is passed to another process. The caller was asked to
// make new calls elsewhere, so only the calls in flight matter.
type callerState struct {
	Window       int64         `json:"window"`
	MayUpload    int64         `json:"mayUpload"`
	Uploaded     int64         `json:"uploaded"`
	StreamWindow uint32        `json:"streamWindow"`
	LastID       uint32        `json:"lastID"`
	Input        inputState    `json:"input"`
	Servers      []serverState `json:"servers"`
	Streams      []streamState `json:"streams"`
}

// inputState is what was received and not handled, and the table of header compression.
type inputState struct {
	Unread []byte      `json:"unread,omitempty"`
	Table  [][2][]byte `json:"table,omitempty"`
}

type serverState struct {
	Window       int64      `json:"window"`
	StreamWindow int64      `json:"streamWindow"`
	Consumed     int64      `json:"consumed"`
	Told         int        `json:"told"`
	Queue        []uint32   `json:"queue,omitempty"`
	Input        inputState `json:"input"`
}

type streamState struct {
	ID         uint32 `json:"id"`
	Method     string `json:"method"`
	Server     int    `json:"server"`
	Answering  bool   `json:"answering,omitempty"`
	CallerDone bool   `json:"callerDone,omitempty"`
	ServerDone bool   `json:"serverDone,omitempty"`
	Room       int64  `json:"room"`
	Debt       int64  `json:"debt"`
	Waiting    []byte `json:"waiting,omitempty"`
	Status     int    `json:"status"`
}

// errPassed ends the goroutines of a connection that another process has taken over.
var errPassed = errors.New("another process has taken over the connection")

// passAll passes on all connections that it can, and reports whether others may follow.
func (r *Relay) passAll(to Successor) (more bool) {
	r.mu.Lock()
	callers := make([]*caller, 0, len(r.callers))
	for c := range r.callers {
		callers = append(callers, c)
	}
	r.mu.Unlock()
	for _, c := range callers {
		more = c.pass(to) || more
	}
	return more
}

// pass passes the connection on, and reports whether it may be tried again later. Connections with
// a call that has an interceptor stay until that call has ended.
func (c *caller) pass(to Successor) (later bool) {
	c.mu.Lock()
	intercepted, ready := 0, c.refuses && len(c.settling) == 0
	for _, s := range c.streams {
		if s.interceptor != nil {
			intercepted++
		}
	}
	for _, s := range c.servers {
		ready = ready && s.greeted
	}
	switch {
	case c.closed, c.refuses && intercepted == len(c.streams):
		c.mu.Unlock()
		return false
	case !ready || intercepted > 0:
		c.mu.Unlock()
		return true
	}
	c.parking = true
	conns := []net.Conn{c.conn}
	for _, s := range c.servers {
		conns = append(conns, s.conn)
	}
	c.mu.Unlock()

	for _, conn := range conns {
		_ = conn.SetReadDeadline(time.Now()) //nolint:errcheck // then it has ended
	}
	passed := c.awaitParked() && c.passParked(to)
	if !passed {
		for _, conn := range conns {
			_ = conn.SetReadDeadline(time.Time{}) //nolint:errcheck // then it has ended
		}
	}
	c.mu.Lock()
	c.parking, c.passed = false, passed
	c.changed.Broadcast()
	c.mu.Unlock()
	return !passed
}

// park handles an error of a read. If the connection is being passed on it waits for the result,
// and returns nil if it stays here.
func (c *caller) park(err error) error {
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.parked++
	c.changed.Broadcast()
	for c.parking && !c.closed {
		c.changed.Wait()
	}
	c.parked--
	if c.passed {
		return errPassed
	}
	return nil
}

// awaitParked reports whether all goroutines that read have stopped, between two frames.
func (c *caller) awaitParked() bool {
	late := false
	timer := time.AfterFunc(parkTimeout, func() {
		c.mu.Lock()
		late = true
		c.changed.Broadcast()
		c.mu.Unlock()
	})
	defer timer.Stop()
	c.mu.Lock()
	defer c.mu.Unlock()
	for !late && !c.closed && c.parked < 1+len(c.servers) {
		c.changed.Wait()
	}
	return !late && !c.closed
}

// passParked passes on a connection that is not read at the moment.
func (c *caller) passParked(to Successor) bool {
	c.mu.Lock()
	servers := slices.DeleteFunc(slices.Clone(c.servers), func(s *server) bool { return s.open == 0 })
	c.mu.Unlock()
	outputs, conns := []*output{c.out}, []net.Conn{c.conn}
	for _, s := range servers {
		outputs, conns = append(outputs, s.out), append(conns, s.conn)
	}
	for _, o := range outputs {
		o.mu.Lock()
		defer o.mu.Unlock()
		if o.buffer.Buffered() > 0 {
			return false // its writer is about to flush it
		}
	}
	state, ok := c.state(servers)
	if !ok {
		return false
	}
	text, err := json.Marshal(state)
	if err == nil {
		err = to.Take(text, conns)
	}
	if err != nil {
		return false
	}
	for _, o := range outputs {
		o.buffer.Reset(io.Discard) // only the other process may write now
	}
	return true
}

func (c *caller) state(servers []*server) (_ callerState, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := callerState{
		Window: c.window, MayUpload: c.mayUpload, Uploaded: c.uploaded, StreamWindow: c.streamWindow, LastID: c.lastID,
		Input: c.in.state(),
	}
	for _, s := range servers {
		state := serverState{Window: s.window, StreamWindow: s.streamWindow, Consumed: s.consumed, Told: len(s.told), Input: s.in.state()}
		for _, st := range s.queue {
			state.Queue = append(state.Queue, st.id)
		}
		out.Servers = append(out.Servers, state)
	}
	for id, st := range c.streams {
		server := slices.Index(servers, st.server)
		if server < 0 {
			return out, false // the server has just disconnected
		}
		out.Streams = append(out.Streams, streamState{
			ID: id, Method: st.method, Server: server, Answering: st.answering, CallerDone: st.callerDone, ServerDone: st.serverDone,
			Room: st.room, Debt: st.debt, Waiting: st.waiting, Status: st.status,
		})
	}
	return out, len(out.Streams) > 0 && len(c.settling) == 0
}

// ServeTaken serves a caller's connection that another process passed on, until it ends. taken is
// called as soon as the other process may forget it; without that call there is an error, and the
// connection stays there.
func (r *Relay) ServeTaken(state []byte, conns []net.Conn, taken func()) error {
	c, servers, err := takeOver(r, state, conns)
	if err != nil {
		for _, conn := range conns {
			err = errors.Join(err, conn.Close())
		}
		return fmt.Errorf("take over a connection: %w", err)
	}
	r.serve(c, taken, func() error {
		for _, s := range servers {
			c.loops.Go(s.serve)
		}
		return c.serve(func() error { return nil })
	})
	return nil
}

func takeOver(r *Relay, text []byte, conns []net.Conn) (*caller, []*server, error) {
	var state callerState
	if err := json.Unmarshal(text, &state); err != nil {
		return nil, nil, err
	}
	if len(conns) != 1+len(state.Servers) {
		return nil, nil, fmt.Errorf("%d sockets for %d servers", len(conns), len(state.Servers))
	}
	c := bareCaller(r, conns[0])
	c.window, c.mayUpload, c.uploaded = state.Window, state.MayUpload, state.Uploaded
	c.streamWindow, c.lastID = state.StreamWindow, state.LastID
	c.drainBegan, c.refuses = true, true
	servers := make([]*server, 0, len(state.Servers))
	for i, s := range state.Servers {
		server := bareServer(c, conns[1+i])
		server.window, server.streamWindow, server.consumed = s.Window, s.StreamWindow, s.Consumed
		server.told = make([]*settling, s.Told)
		server.greeted, server.leaving = true, true
		servers = append(servers, server)
	}
	for _, s := range state.Streams {
		if s.Server < 0 || s.Server >= len(servers) {
			return nil, nil, fmt.Errorf("no server %d", s.Server)
		}
		server := servers[s.Server]
		server.open++
		c.streams[s.ID] = &stream{
			id: s.ID, method: s.Method, server: server, endless: r.cfg.Endless(s.Method),
			answering: s.Answering, callerDone: s.CallerDone, serverDone: s.ServerDone,
			room: s.Room, debt: s.Debt, waiting: s.Waiting, status: s.Status,
		}
	}
	for i, s := range state.Servers {
		for _, id := range s.Queue {
			st := c.streams[id]
			if st == nil {
				return nil, nil, fmt.Errorf("no stream %d", id)
			}
			servers[i].queue = append(servers[i].queue, st)
		}
	}
	if err := c.in.restore(state.Input, conns[0]); err != nil {
		return nil, nil, err
	}
	for i, s := range state.Servers {
		if err := servers[i].in.restore(s.Input, conns[1+i]); err != nil {
			return nil, nil, err
		}
	}
	for _, s := range c.streams {
		s.counted = r.cfg.Begin(s.method)
		if s.serverDone {
			s.endedLocked()
		}
	}
	c.servers = servers
	// What the other side knows of the previous process's headers is not known here.
	c.out.encoder.SetMaxDynamicTableSize(0)
	for _, s := range servers {
		s.out.encoder.SetMaxDynamicTableSize(0)
	}
	return c, servers, nil
}

// state returns what another process needs to go on reading. Preconditions: no read is in progress.
func (in *input) state() (out inputState) {
	unread, err := in.buffer.Peek(in.buffer.Buffered())
	if err == nil {
		out.Unread = bytes.Clone(unread)
	}
	// The decoder does not show its table, but it decodes references to its entries (RFC 7541,
	// sections 2.3.3 and 6.1).
	decoder := in.framer.ReadMetaHeaders
	decoder.SetEmitEnabled(true)
	for i := staticEntries + 1; ; i++ {
		entry, err := decoder.DecodeFull(appendNumber(nil, 0x80, 7, i))
		if err != nil || len(entry) == 0 {
			_ = decoder.Close() //nolint:errcheck // it only begins a new header
			return out
		}
		out.Table = append(out.Table, [2][]byte{[]byte(entry[0].Name), []byte(entry[0].Value)})
	}
}

// staticEntries is the length of the static table (RFC 7541, appendix A).
const staticEntries = 61

// restore sets the state that [input.state] returned in another process.
func (in *input) restore(state inputState, conn net.Conn) error {
	in.buffer.Reset(io.MultiReader(bytes.NewReader(state.Unread), conn))
	var block []byte
	for _, entry := range slices.Backward(state.Table) { // the newest comes first
		block = append(block, 0x40) // a new entry with a new name (RFC 7541, section 6.2.1)
		for _, text := range entry {
			block = append(appendNumber(block, 0, 7, len(text)), text...)
		}
	}
	if _, err := in.framer.ReadMetaHeaders.DecodeFull(block); err != nil {
		return fmt.Errorf("restore the table of headers: %w", err)
	}
	return nil
}

// appendNumber appends a number with a prefix of some bits, after the given first bits (RFC 7541,
// section 5.1).
func appendNumber(b []byte, first byte, bits, n int) []byte {
	most := 1<<bits - 1
	if n < most {
		return append(b, first|byte(n))
	}
	b = append(b, first|byte(most))
	for n -= most; n >= 128; n >>= 7 {
		b = append(b, byte(n)|0x80)
	}
	return append(b, byte(n))
}
