package h2relay

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc/codes"
)

// caller is one caller's connection, with its connections to the servers behind it.
//
// Lock order: an output's mu before caller.mu, which is never held during a write
// or a wait, except for room in the caller's window.
type caller struct {
	relay *Relay
	conn  net.Conn
	pid   int
	in    *input
	out   *output
	loops sync.WaitGroup
	done  context.Context //nolint:containedctx // the end of the connection, for dials
	end   context.CancelFunc

	mu sync.Mutex
	// changed is signalled when a window grows, when a call's interceptor has
	// something to do, and when a stream or the connection ends.
	changed *sync.Cond
	// window is how many bytes of DATA may be sent to the caller now; guarded
	// by mu.
	window int64
	// mayUpload is how many bytes of DATA the caller may still send; guarded by mu.
	mayUpload int64
	// uploaded is how much of the caller's DATA has been passed on and not yet
	// returned to its window; guarded by mu.
	uploaded int64
	// streamWindow is the caller's SETTINGS_INITIAL_WINDOW_SIZE; guarded by mu.
	streamWindow uint32
	// settling are the caller's SETTINGS that are not acknowledged yet, in
	// order; guarded by mu.
	settling []*settling
	// streams are the calls in flight, by stream ID; guarded by mu.
	streams map[uint32]*stream
	// lastID is the highest stream ID seen; guarded by mu.
	lastID uint32
	// main is the connection for new calls, nil if there is none; guarded by mu.
	main *server
	// servers are all open ones. The slice is never modified but replaced;
	// guarded by mu.
	servers []*server
	// drainBegan says that the caller was asked to leave, refuses that streams
	// above lastID are no longer accepted; guarded by mu.
	drainBegan, refuses bool
	// stopping says that endless calls end because no other process takes them
	// over; guarded by mu.
	stopping bool
	// parking asks the goroutines that read to stop because the connection is
	// being passed on, parked is how many have; passed says that it was; guarded
	// by mu.
	parking, passed bool
	parked          int
	closed          bool // guarded by mu
}

// stream is one call. Its fields are guarded by caller.mu.
type stream struct {
	id      uint32
	server  *server
	endless bool
	// answering says that the response's header was sent to the caller.
	answering bool
	// callerDone and serverDone say which side has sent its last frame.
	callerDone, serverDone bool
	// gone says that the stream is no longer in caller.streams.
	gone bool
	// room is how many bytes of DATA may be sent to the server on this stream now.
	room int64
	// waiting are bytes from the caller for which the server's window has no
	// room. While it is not empty, the stream is in server.queue.
	waiting []byte
	// debt is how much to hold back of the next window updates for uploads,
	// because the caller's window is larger than the server's.
	debt int64
	// method is the called method, "/service/method".
	method string
	// counted ends the counting of the call, once, with status.
	counted func(code int)
	status  int
	// peeked says that the beginning of the request was shown to Config.Peek.
	peeked bool

	// interceptor is nil for a call that is only forwarded. The answers of others
	// are held for it, and the requests if it wants them, otherwise they are nil.
	// These three don't change.
	interceptor       *Interceptor
	requests, answers *held
	// answerRoom is how many bytes of held answers the caller accepts now.
	answerRoom int64
	// cancel ends the interceptor's context.
	cancel context.CancelFunc
}

// endedLocked ends the counting of the call and its interceptor's context.
// Preconditions: caller.mu is held.
func (s *stream) endedLocked() {
	if end := s.counted; end != nil {
		s.counted = nil
		end(s.status)
	}
	if s.cancel != nil {
		s.cancel()
	}
}

// requestedLocked reports whether the caller has sent its last frame.
// Preconditions: caller.mu is held.
func (s *stream) requestedLocked() bool {
	return s.callerDone || s.requests != nil && s.requests.ended
}

// answeredLocked reports whether the whole answer is held here, so that its server
// is not needed any more. Preconditions: caller.mu is held.
func (s *stream) answeredLocked() bool { return s.answers != nil && s.answers.ended }

// settling is a SETTINGS frame of the caller's. It is in force for the caller
// once acknowledged, so if it reduces what servers may send, they have to apply
// it first (RFC 9113, section 6.9.3).
type settling struct {
	// servers is how many have not acknowledged it; guarded by caller.mu.
	servers int
}

// settlingMax bounds how many SETTINGS of a caller wait for a server.
const settlingMax = 1000

// windowMax is the largest that a flow-control window may become (RFC 9113,
// section 6.9.1).
const windowMax = 1<<31 - 1

// streamWindowMax is the largest initial window of a stream that servers are told,
// so that there is room for more where answers are held.
const streamWindowMax = windowMax - heldWindowBytes

// initialWindow is the size of every flow-control window until it is changed (RFC
// 9113, section 6.9.2).
const initialWindow = 65535

func newCaller(r *Relay, conn net.Conn) *caller {
	c := bareCaller(r, conn)
	// A connection has to begin with the settings.
	c.out.do(func(f *http2.Framer) error { return f.WriteSettings() })
	c.out.credit(0, callerWindowBytes-initialWindow)
	return c
}

func bareCaller(r *Relay, conn net.Conn) *caller {
	c := &caller{
		relay:        r,
		conn:         conn,
		pid:          pidOf(conn),
		in:           newInput(conn),
		out:          newOutput(conn),
		window:       initialWindow,
		mayUpload:    callerWindowBytes,
		streamWindow: initialWindow,
		streams:      map[uint32]*stream{},
	}
	c.changed = sync.NewCond(&c.mu)
	c.done, c.end = context.WithCancel(context.Background()) //nolint:forbidigo // the root of a connection's life
	return c
}

// serve reads the caller's frames until the connection ends; greet reads its
// beginning.
func (c *caller) serve(greet func() error) (err error) {
	defer c.loops.Wait()
	defer c.close()
	defer c.relay.catch(&err)
	if err := greet(); err != nil {
		return err
	}
	for {
		if !c.in.ready() {
			c.flushAll()
		}
		frame, err := c.in.next()
		if err != nil {
			var streamErr http2.StreamError
			if !errors.As(err, &streamErr) {
				if err = c.park(err); err == nil {
					continue
				}
				return c.breakOff(err)
			}
			c.resetFromHere(streamErr.StreamID, streamErr.Code)
			continue
		}
		if err := c.take(frame); err != nil {
			return c.breakOff(err)
		}
	}
}

// greet reads the beginning of a connection.
func (c *caller) greet() error {
	c.out.flush()
	if err := c.conn.SetReadDeadline(time.Now().Add(prefaceTimeout)); err != nil {
		return err
	}
	preface := make([]byte, len(http2.ClientPreface))
	if _, err := io.ReadFull(c.in.buffer, preface); err != nil {
		return fmt.Errorf("wait for the caller to speak HTTP/2: %w", err)
	}
	if string(preface) != http2.ClientPreface {
		return errors.New("the caller does not speak HTTP/2")
	}
	frame, err := c.in.next()
	if err != nil {
		return c.breakOff(err)
	}
	settings, ok := frame.(*http2.SettingsFrame)
	if !ok || settings.IsAck() {
		return c.breakOff(http2.ConnectionError(http2.ErrCodeProtocol))
	}
	if err := c.takeSettings(settings); err != nil {
		return c.breakOff(err)
	}
	return c.conn.SetReadDeadline(time.Time{})
}

// breakOff tells the caller why the connection ends, if that is the caller's fault.
func (c *caller) breakOff(err error) error {
	var connErr http2.ConnectionError
	if errors.As(err, &connErr) {
		c.mu.Lock()
		last := c.lastID
		c.mu.Unlock()
		c.out.do(func(f *http2.Framer) error { return f.WriteGoAway(last, http2.ErrCode(connErr), nil) })
		c.out.flush()
	}
	return err
}

// take handles one of the caller's frames; nil stands for DATA.
func (c *caller) take(frame http2.Frame) error {
	switch f := frame.(type) {
	case nil:
		return c.takeData(c.in.data)
	case *http2.MetaHeadersFrame:
		return c.takeHeaders(f)
	case *http2.RSTStreamFrame:
		c.takeReset(f.StreamID, f.ErrCode)
	case *http2.WindowUpdateFrame:
		return c.takeCredit(f.StreamID, f.Increment)
	case *http2.SettingsFrame:
		return c.takeSettings(f)
	case *http2.PingFrame:
		if f.IsAck() {
			c.takePong(f.Data)
		} else {
			c.out.pong(f.Data)
		}
	}
	// PRIORITY means nothing to a relay, GOAWAY only that the caller will
	// leave, and frames of unknown types have to be ignored (RFC 9113, section
	// 5.5).
	return nil
}

// pingDrain is the payload of the ping whose answer shows that the caller has
// read the first GOAWAY.
var pingDrain = [8]byte{'c', 'l', 'e', 'a', 'v', 'e', ' ', '1'}

// drain asks the caller to make its next call elsewhere, and ends the connection
// after the present calls. Calls that it makes before it has read that are still
// accepted. stopping says that endless calls end now.
func (c *caller) drain(stopping bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed || c.drainBegan && c.stopping == stopping {
		return
	}
	began := c.drainBegan
	c.drainBegan, c.stopping = true, stopping
	var endless []*stream
	for _, s := range c.streams {
		if stopping && s.endless {
			endless = append(endless, s)
		}
	}
	// Under the lock, so that close comes before or after it. Writing may
	// block on a caller that does not read, hence a goroutine.
	c.loops.Go(func() {
		if !began {
			c.out.do(func(f *http2.Framer) error {
				if err := f.WriteGoAway(1<<31-1, http2.ErrCodeNo, nil); err != nil {
					return err
				}
				return f.WritePing(false, pingDrain)
			})
			c.out.flush()
		}
		for _, s := range endless {
			c.endHere(s, codes.Unavailable, messageStopping)
		}
		if began {
			return
		}
		// If the caller does not answer pings, it counts as informed after a while.
		timer := time.NewTimer(drainTimeout)
		defer timer.Stop()
		select {
		case <-timer.C:
			c.refuse()
		case <-c.done.Done():
		}
	})
}

func (c *caller) takePong(data [8]byte) {
	if data == pingDrain {
		c.refuse()
	}
}

// refuse accepts no more calls on this connection and ends it after the last one.
func (c *caller) refuse() {
	// Together with the frame, so that no call is accepted that the frame
	// reports as refused, and the connection does not end before the frame is
	// sent.
	c.out.mu.Lock()
	c.mu.Lock()
	if c.refuses || c.closed || !c.drainBegan {
		c.mu.Unlock()
		c.out.mu.Unlock()
		return
	}
	c.refuses = true
	last, empty := c.lastID, len(c.streams) == 0
	c.mu.Unlock()
	_ = c.out.framer.WriteGoAway(last, http2.ErrCodeNo, nil) //nolint:errcheck // see output
	c.out.mu.Unlock()
	c.out.flush()
	if empty {
		c.close()
	}
}

// abort answers all calls in flight and ends the connection.
func (c *caller) abort() {
	c.mu.Lock()
	streams := make([]*stream, 0, len(c.streams))
	for _, s := range c.streams {
		streams = append(streams, s)
	}
	c.mu.Unlock()
	for _, s := range streams {
		c.answerHere(s, codes.Unavailable, messageAborted)
	}
	c.out.flush()
	c.close()
}

// close ends the connection and those to its servers.
func (c *caller) close() {
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		return
	}
	c.closed = true
	servers := c.servers
	c.servers = nil
	streams := c.streams
	c.streams = map[uint32]*stream{}
	for _, s := range streams {
		s.gone = true
		s.endedLocked()
	}
	c.changed.Broadcast()
	c.mu.Unlock()
	c.end()
	_ = c.conn.Close() //nolint:errcheck // it is over
	for _, s := range servers {
		_ = s.conn.Close() //nolint:errcheck // it is over
	}
}

// flushAll sends all frames that resulted from the caller's.
func (c *caller) flushAll() {
	c.mu.Lock()
	servers := c.servers
	c.mu.Unlock()
	for _, s := range servers {
		s.out.flush()
	}
	c.out.flush()
}

func (c *caller) takeHeaders(f *http2.MetaHeadersFrame) error {
	c.mu.Lock()
	s, last, refuses := c.streams[f.StreamID], c.lastID, c.refuses
	ended := s != nil && s.requestedLocked()
	c.mu.Unlock()
	switch {
	case ended:
		c.resetFromHere(f.StreamID, http2.ErrCodeStreamClosed)
		return nil
	case s != nil && !f.StreamEnded():
		c.resetFromHere(f.StreamID, http2.ErrCodeProtocol)
		return nil
	case s != nil:
		// Trailers of a request, which gRPC does not have: only the end of the
		// stream matters.
		return c.takeData(dataFrame{id: f.StreamID, end: true})
	case f.StreamID%2 == 0:
		return http2.ConnectionError(http2.ErrCodeProtocol)
	case f.StreamID <= last:
		// The call has ended meanwhile (RFC 9113, section 5.1, "closed").
		c.out.reset(f.StreamID, http2.ErrCodeStreamClosed)
		return nil
	case refuses:
		return nil // the caller was informed and repeats the call elsewhere
	}
	s = c.newStream(f)
	reason := "no connection"
	for range routesMax {
		server, err := c.route()
		if err != nil {
			reason = err.Error()
		}
		if server == nil {
			break
		}
		if server.begin(s, f.Fields) {
			return nil
		}
	}
	c.mu.Lock()
	taken := c.admitLocked(s)
	c.mu.Unlock()
	if taken {
		c.answerHere(s, codes.Unavailable, c.relay.cfg.Peer+": "+reason)
	}
	return nil
}

func (c *caller) newStream(f *http2.MetaHeadersFrame) *stream {
	method := f.PseudoValue("path")
	s := &stream{id: f.StreamID, method: method, status: NoStatus, endless: c.relay.cfg.Endless(method), callerDone: f.StreamEnded()}
	if s.interceptor = c.relay.cfg.Intercept(method); s.interceptor == nil {
		return s
	}
	s.answers = &held{}
	if s.interceptor.Request != nil {
		s.requests = &held{encoding: valueOf(f.Fields, "grpc-encoding"), ended: s.callerDone}
		s.callerDone = false
	}
	return s
}

// routesMax bounds how many servers a call is passed to if they disconnect before
// they have it.
const routesMax = 3

// admitLocked adds a call to those in flight, unless the caller was told that it
// is refused. Preconditions: c.mu is held.
func (c *caller) admitLocked(s *stream) bool {
	if c.closed || c.refuses {
		return false
	}
	c.lastID = s.id
	s.counted = c.relay.cfg.Begin(s.method)
	c.streams[s.id] = s
	return true
}

// route returns the connection for a new call, or why there is none.
func (c *caller) route() (*server, error) {
	c.mu.Lock()
	main := c.main
	c.mu.Unlock()
	if main != nil {
		return main, nil
	}
	conn, err := c.relay.cfg.Dial(c.done)
	if err != nil {
		return nil, err
	}
	return c.connect(conn), nil
}

func (c *caller) takeData(f dataFrame) error {
	c.mu.Lock()
	if f.size > c.mayUpload {
		c.mu.Unlock()
		return http2.ConnectionError(http2.ErrCodeFlowControl)
	}
	c.mayUpload -= f.size
	s := c.streams[f.id]
	ended := s != nil && s.requestedLocked()
	if s != nil && !s.peeked {
		c.peekLocked(s, f)
	}
	c.mu.Unlock()
	switch {
	case ended:
		c.resetFromHere(f.id, http2.ErrCodeStreamClosed)
		fallthrough
	case s == nil:
		c.creditUploads(f.size)
		return nil
	case s.requests != nil:
		c.hold(s, s.requests, c.out, f)
		c.creditUploads(f.size)
		return nil
	}
	if f.run != nil && s.server.sendRun(s, f) {
		c.creditUploads(f.size)
		return nil
	}
	for one := range f.each() {
		c.takePieces(s, one)
	}
	return nil
}

// peekLocked shows the first frame of a request to Config.Peek. Preconditions: c.mu is held.
func (c *caller) peekLocked(s *stream, f dataFrame) {
	peek, counted := c.relay.cfg.Peek, s.counted
	if s.peeked = true; peek == nil || counted == nil {
		return
	}
	data := f.payload
	if f.run != nil {
		data = f.run[frameHeaderBytes:][:payloadBytes(f.run)]
	}
	if ended := peek(s.method, data); ended != nil {
		s.counted = func(code int) { ended(); counted(code) }
	}
}

// takePieces forwards one frame of a request.
func (c *caller) takePieces(s *stream, f dataFrame) {
	if padding := f.size - int64(len(f.payload)); padding > 0 {
		// Padding is not forwarded, so the server can't return it to the window.
		c.creditUploads(padding)
		if !f.end {
			c.out.credit(f.id, padding)
		}
	}
	c.sendData(s, f.payload, f.end)
}

// sendData forwards a request's bytes, or keeps them until the server has room.
// The caller's window bounds how much is kept.
func (c *caller) sendData(s *stream, payload []byte, end bool) {
	if len(payload) == 0 && !end {
		return
	}
	if s.server.send(s, payload, end) {
		c.creditUploads(int64(len(payload)))
	} else {
		s.server.sendWaiting() // the part for which there is room
	}
}

// creditUploads returns bytes to the caller's window, in larger amounts.
func (c *caller) creditUploads(size int64) {
	c.mu.Lock()
	c.uploaded += size
	amount := int64(0)
	if c.uploaded >= callerWindowBytes/4 {
		amount, c.uploaded = c.uploaded, 0
		c.mayUpload += amount
	}
	c.mu.Unlock()
	c.out.credit(0, amount)
}

func (c *caller) takeReset(id uint32, code http2.ErrCode) {
	c.mu.Lock()
	s := c.streams[id]
	if s != nil {
		c.forgetLocked(s)
	}
	c.mu.Unlock()
	if s != nil && s.server != nil {
		s.server.out.reset(id, code)
	}
	c.creditUploads(0)
}

// resetFromHere ends a stream whose frames are ill-formed, on both sides.
func (c *caller) resetFromHere(id uint32, code http2.ErrCode) {
	c.takeReset(id, code)
	c.mu.Lock()
	c.lastID = max(c.lastID, id)
	c.mu.Unlock()
	c.out.reset(id, code)
}

func (c *caller) takeCredit(id, amount uint32) error {
	c.mu.Lock()
	if id == 0 {
		defer c.mu.Unlock()
		c.window += int64(amount)
		if c.window > windowMax {
			return http2.ConnectionError(http2.ErrCodeFlowControl)
		}
		c.changed.Broadcast()
		return nil
	}
	s := c.streams[id]
	held, over := s != nil && s.answers != nil, false
	if held {
		s.answerRoom += int64(amount)
		over = s.answerRoom > windowMax
		c.changed.Broadcast()
	}
	c.mu.Unlock()
	switch {
	case over:
		c.resetFromHere(id, http2.ErrCodeFlowControl)
	case !held && s != nil && s.server != nil:
		s.server.out.credit(id, int64(amount))
	}
	return nil
}

func (c *caller) takeSettings(f *http2.SettingsFrame) error {
	if f.IsAck() {
		return nil
	}
	if size, ok := lastSetting(f, http2.SettingHeaderTableSize); ok {
		c.out.setTableSize(size)
	}
	window, ok := lastSetting(f, http2.SettingInitialWindowSize)
	if ok && window > windowMax {
		return http2.ConnectionError(http2.ErrCodeFlowControl)
	}
	window = min(window, streamWindowMax)
	c.mu.Lock()
	if len(c.settling) >= settlingMax {
		c.mu.Unlock()
		return http2.ConnectionError(http2.ErrCodeEnhanceYourCalm)
	}
	mine := &settling{}
	c.settling = append(c.settling, mine)
	var tell []*server
	if ok && window != c.streamWindow {
		tell = c.servers
		for _, s := range tell {
			if window < c.streamWindow {
				mine.servers++
				s.told = append(s.told, mine)
			} else {
				s.told = append(s.told, nil)
			}
		}
		for _, s := range c.streams {
			s.answerRoom += int64(window) - int64(c.streamWindow)
		}
		c.changed.Broadcast()
		c.streamWindow = window
	}
	c.mu.Unlock()
	for _, s := range tell {
		s.out.do(func(w *http2.Framer) error {
			return w.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: window})
		})
	}
	c.acknowledge()
	return nil
}

// acknowledge acknowledges the caller's SETTINGS that all servers have applied.
func (c *caller) acknowledge() {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	for {
		c.mu.Lock()
		if len(c.settling) == 0 || c.settling[0].servers > 0 {
			c.mu.Unlock()
			return
		}
		c.settling = c.settling[1:]
		c.mu.Unlock()
		_ = c.out.framer.WriteSettingsAck() //nolint:errcheck // see output
	}
}

// forgetLocked removes a stream. Its waiting request bytes are not sent; the next
// creditUploads, which has to follow, returns them to the caller's window.
// Preconditions: c.mu is held.
func (c *caller) forgetLocked(s *stream) {
	if s.gone {
		return
	}
	s.gone = true
	s.endedLocked()
	delete(c.streams, s.id)
	if len(s.waiting) > 0 {
		c.uploaded += int64(len(s.waiting)) // the caller of this function returns it to the window
		s.waiting = nil
		s.server.queue = slices.DeleteFunc(s.server.queue, func(other *stream) bool { return other == s })
	}
	if s.server != nil {
		s.server.open--
		if s.server.leaving && s.server.open == 0 {
			c.loops.Go(s.server.hangUp)
		}
	}
	c.changed.Broadcast()
	if c.refuses && len(c.streams) == 0 {
		// In its own goroutine: frames that were just written must be sent first.
		c.loops.Go(func() { c.out.flush(); c.close() })
	}
}

// forgetIfDoneLocked removes a stream when both sides have sent their last frame.
// Preconditions: c.mu is held.
func (c *caller) forgetIfDoneLocked(s *stream) {
	if s.callerDone && s.serverDone && len(s.waiting) == 0 {
		c.forgetLocked(s)
	}
}

// answerHere ends a call with a status of the relay's own, and reports whether
// it was still in flight.
func (c *caller) answerHere(s *stream, code codes.Code, message string) bool {
	return c.finish(s, int(code), func(answering bool) {
		c.out.headersLocked(s.id, statusFields(answering, code, message), true)
	})
}

// finish ends a call with the frame that last writes, and reports whether it was
// still in flight. last is called with c.out.mu held; answering says whether the
// caller has the header.
func (c *caller) finish(s *stream, status int, last func(answering bool)) bool {
	c.out.mu.Lock()
	c.mu.Lock()
	if s.gone || s.serverDone {
		c.mu.Unlock()
		c.out.mu.Unlock()
		return false
	}
	answering, requested := s.answering, s.requestedLocked()
	s.status = status
	c.forgetLocked(s) // before any other goroutine can write to it
	c.mu.Unlock()
	last(answering)
	if !requested {
		// The rest of the request is not needed (RFC 9113, section 8.1).
		_ = c.out.framer.WriteRSTStream(s.id, http2.ErrCodeNo) //nolint:errcheck // see output
	}
	c.out.mu.Unlock()
	c.creditUploads(0)
	c.out.flush()
	return true
}

// statusFields are the trailer of a call that ends here, or the whole response
// if its header has not gone out (gRPC over HTTP/2, "Trailers-Only").
func statusFields(answering bool, code codes.Code, message string) []hpack.HeaderField {
	var fields []hpack.HeaderField
	if !answering {
		fields = append(fields, hpack.HeaderField{Name: ":status", Value: "200"}, hpack.HeaderField{Name: "content-type", Value: "application/grpc"})
	}
	return append(fields,
		hpack.HeaderField{Name: "grpc-status", Value: strconv.Itoa(int(code))},
		hpack.HeaderField{Name: "grpc-message", Value: url.PathEscape(message)})
}
