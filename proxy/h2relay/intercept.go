package h2relay

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/binary"
	"io"
	"slices"
	"sync"

	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Interceptor changes or delays one call. Its functions get each message whole and uncompressed,
// and may keep it; compressions other than gzip are left. Larger messages than [MessageMax] pass
// without it. Each context ends with the call.
type Interceptor struct {
	// Request gets each request before the server does. It returns the one to send instead, nil to
	// send it unchanged, or an error, whose status ends the call. No answer is passed on before the
	// first request. nil: all requests are forwarded as they come.
	Request func(ctx context.Context, message []byte) ([]byte, error)
	// Answer gets each answer before the caller does, and returns the one to send instead, nil to
	// send it unchanged.
	Answer func(ctx context.Context, message []byte) []byte
	// End, if not nil, is called once when the call has ended. The caller gets the end of the
	// answer when it returns. Request may set it.
	End func()
	// Abort ends the call on both sides, with the status of the first error that is sent on it
	// before End returns: for the server at once, and for the caller after End.
	Abort <-chan error
}

const (
	// MessageMax is the largest message that an interceptor gets: kubelet and containerd accept
	// none larger by default.
	MessageMax = 16 << 20

	// prefixBytes precede each message: whether it is compressed, and its length (gRPC over HTTP/2,
	// "Length-Prefixed-Message").
	prefixBytes = 5

	// heldWindowBytes is how much more a server may send on a stream whose answers are held than
	// its caller accepts: the caller makes no room before it has the message.
	heldWindowBytes = 1 << 20
)

// held is what one side of a call has sent and the interceptor has not taken yet. It is guarded by
// caller.mu.
type held struct {
	// header is the header of an answer.
	header []hpack.HeaderField
	// encoding is how compressed messages are compressed.
	encoding string
	data     []byte
	// rest is how much is left of a message that passes in pieces.
	rest int
	// owed is how much was not returned to the sender's window.
	owed int64
	// ended says that the side has sent its last frame; trailer is that of an answer.
	ended   bool
	trailer []hpack.HeaderField
}

// part is what can be passed on next.
type part struct {
	header []hpack.HeaderField
	data   []byte
	// whole says that data is a message with its prefix, not a piece of one; encoding is how it is
	// compressed if the prefix says so.
	whole    bool
	encoding string
	// end says that nothing follows but the trailer.
	end bool
}

// takeHeader keeps a header or trailer.
func (h *held) takeHeader(fields []hpack.HeaderField, end bool) {
	if end {
		h.ended, h.trailer = true, fields
		return
	}
	h.header, h.encoding = withoutLength(fields), valueOf(fields, "grpc-encoding")
}

// ready returns how many bytes can be passed on now, and whether they are a whole message.
func (h *held) ready() (n int, whole bool) {
	n = len(h.data)
	if h.rest > 0 {
		return min(n, h.rest), false
	}
	if n >= prefixBytes {
		size := h.sizeOfFirst()
		switch {
		case size > prefixBytes+MessageMax:
			return min(n, size), false
		case n >= size:
			return size, true
		}
	}
	if h.ended {
		return n, false // the sender stopped in the middle
	}
	return 0, false
}

// missing returns how much of a message has to arrive, as far as room is made for it.
func (h *held) missing() int {
	if h.rest > 0 || len(h.data) < prefixBytes {
		return 0
	}
	return max(min(h.sizeOfFirst(), heldWindowBytes)-len(h.data), 0)
}

func (h *held) sizeOfFirst() int { return prefixBytes + int(binary.BigEndian.Uint32(h.data[1:])) }

// take removes the next part, and reports whether there is any.
func (h *held) take() (p part, ok bool) {
	p.header, p.encoding, h.header = h.header, h.encoding, nil
	n, whole := h.ready()
	if n > 0 {
		if !whole && h.rest == 0 && !h.ended {
			h.rest = h.sizeOfFirst()
		}
		if h.rest > 0 {
			h.rest -= n
		}
		p.data, p.whole, h.data = h.data[:n:n], whole, h.data[n:]
	}
	p.end = h.ended && len(h.data) == 0
	return p, p.header != nil || n > 0 || p.end
}

// due returns how much to return to the sender's window now: nothing while there is a message to
// pass on.
func (h *held) due() (size int64) {
	if n, _ := h.ready(); n > 0 || h.ended || h.owed < initialWindow/2 {
		return 0
	}
	size, h.owed = h.owed, 0
	return size
}

// content returns the message without its prefix, and uncompressed if it can be.
func (p part) content() []byte {
	content := p.data[prefixBytes:]
	if p.data[0] == 0 || p.encoding != "gzip" {
		return content
	}
	r, err := gzip.NewReader(bytes.NewReader(content))
	if err != nil {
		return content
	}
	plain, err := io.ReadAll(io.LimitReader(r, MessageMax+1))
	if err != nil || len(plain) > MessageMax {
		return content
	}
	return plain
}

// prefixed returns an uncompressed message with its prefix.
func prefixed(content []byte) []byte {
	message := make([]byte, prefixBytes, prefixBytes+len(content))
	binary.BigEndian.PutUint32(message[1:], uint32(len(content)))
	return append(message, content...)
}

// withoutLength removes the length of the body, which an interceptor may change.
func withoutLength(fields []hpack.HeaderField) []hpack.HeaderField {
	return slices.DeleteFunc(fields, func(f hpack.HeaderField) bool { return f.Name == "content-length" })
}

func valueOf(fields []hpack.HeaderField, name string) string {
	for _, f := range fields {
		if f.Name == name {
			return f.Value
		}
	}
	return ""
}

// hold keeps DATA for the call's interceptor. from is the connection that it came from.
func (c *caller) hold(s *stream, h *held, from *output, f dataFrame) {
	c.mu.Lock()
	if s.gone || h.ended {
		c.mu.Unlock()
		return
	}
	for one := range f.each() {
		h.data = append(h.data, one.payload...)
		h.data = slices.Grow(h.data, h.missing())
	}
	h.ended = f.end
	h.owed += f.size
	due := h.due()
	if n, _ := h.ready(); n > 0 || h.ended {
		c.changed.Broadcast()
	}
	c.mu.Unlock()
	from.credit(s.id, due)
}

// next waits for the next part of what a side sends; false if the call has ended. from is that
// side's connection.
func (c *caller) next(s *stream, h *held, from *output) (p part, ok bool) {
	for {
		c.mu.Lock()
		p, ok = h.take()
		due, gone := h.due(), s.unneededLocked(h)
		c.mu.Unlock()
		from.credit(s.id, due)
		if ok || gone {
			return p, !gone
		}
		c.flushAll()
		c.wait(func() bool {
			n, _ := h.ready()
			return n > 0 || h.ended || h.header != nil || s.unneededLocked(h)
		})
	}
}

// wait returns when ready returns true; it is called with c.mu held.
func (c *caller) wait(ready func() bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for !ready() {
		c.changed.Wait()
	}
}

// unneededLocked reports whether the rest of what a side sends is not needed: the call has ended,
// or the server has answered without waiting for the whole request. Preconditions: caller.mu is
// held.
func (s *stream) unneededLocked(h *held) bool {
	return s.gone || h == s.requests && s.answeredLocked()
}

// start runs a part of a call in a goroutine. After a panic the connection ends.
func (c *caller) start(do func()) {
	c.loops.Go(func() {
		var err error
		defer func() {
			if err != nil {
				c.close()
			}
		}()
		defer c.relay.catch(&err)
		do()
	})
}

// intercept carries a call with an interceptor until it has ended.
func (c *caller) intercept(ctx context.Context, s *stream) {
	end := sync.OnceFunc(func() {
		if s.interceptor.End != nil {
			c.out.flush() // the caller need not wait for it
			s.interceptor.End()
		}
	})
	defer end()
	if s.requests != nil && c.passRequest(ctx, s) {
		c.start(func() {
			for c.passRequest(ctx, s) {
			}
			s.server.out.flush()
		})
	}
	settle := c.watchAbort(ctx, s, end)
	for {
		p, ok := c.next(s, s.answers, s.server.out)
		if !ok || p.header != nil && !c.passHeader(s, p.header) {
			return
		}
		if p.whole && s.interceptor.Answer != nil {
			if changed := s.interceptor.Answer(ctx, p.content()); changed != nil {
				p.data = prefixed(changed)
			}
		}
		if len(p.data) > 0 && !c.write(s, s.answers, c.out, &c.window, &s.answerRoom, p) {
			return
		}
		if p.end {
			end()
			settle()
			c.passEnd(s)
			return
		}
	}
}

// watchAbort ends a call when its interceptor aborts it. settle returns once an error that was sent before has done so.
func (c *caller) watchAbort(ctx context.Context, s *stream, end func()) (settle func()) {
	abort := s.interceptor.Abort
	if abort == nil {
		return func() {}
	}
	last, done := make(chan struct{}), make(chan struct{})
	c.start(func() {
		defer close(done)
		var err error
		select {
		case err = <-abort:
		case <-ctx.Done():
		case <-last:
			if len(abort) > 0 {
				err = <-abort
			}
		}
		if why := status.Convert(err); err != nil {
			s.server.cancel(s)
			end()
			c.answerHere(s, why.Code(), why.Message())
		}
	})
	return func() { close(last); <-done }
}

// passRequest passes a request on, and reports whether more may follow.
func (c *caller) passRequest(ctx context.Context, s *stream) (more bool) {
	p, ok := c.next(s, s.requests, c.out)
	if !ok {
		return false
	}
	if p.whole {
		changed, err := s.interceptor.Request(ctx, p.content())
		if err != nil {
			refused := status.Convert(err)
			c.endHere(s, refused.Code(), refused.Message())
			return false
		}
		if changed != nil {
			p.data = prefixed(changed)
		}
	}
	return c.write(s, s.requests, s.server.out, &s.server.window, &s.room, p) && !p.end
}

// passHeader begins the answer; false if the call has ended.
func (c *caller) passHeader(s *stream, fields []hpack.HeaderField) bool {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	c.mu.Lock()
	gone := s.gone
	s.answering = true
	c.mu.Unlock()
	if !gone {
		c.out.headersLocked(s.id, fields, false)
	}
	return !gone
}

// write sends a part in frames, as the windows of the connection and of the stream have room; false
// if the rest is not needed. With the last part of a request it ends the request; an answer ends
// with its trailer.
func (c *caller) write(s *stream, h *held, to *output, connection, stream *int64, p part) bool {
	end := p.end && h == s.requests
	for data := p.data; ; {
		to.mu.Lock()
		c.mu.Lock()
		n := int(max(min(int64(len(data)), frameBytes, *connection, *stream), 0))
		last := n == len(data)
		unneeded := s.unneededLocked(h)
		if !unneeded {
			*connection -= int64(n)
			*stream -= int64(n)
			s.callerDone = s.callerDone || last && end
		}
		c.mu.Unlock()
		if !unneeded && (n > 0 || last && end) {
			to.dataLocked(s.id, last && end, data[:n])
		}
		to.mu.Unlock()
		if unneeded || last {
			return !unneeded
		}
		data = data[n:]
		if n == 0 {
			c.flushAll()
			c.wait(func() bool { return min(*connection, *stream) > 0 || s.unneededLocked(h) })
		}
	}
}

// passEnd ends a call as the server did.
func (c *caller) passEnd(s *stream) {
	trailer := s.answers.trailer
	c.finish(s, statusIn(trailer), func(bool) {
		if trailer == nil {
			c.out.dataLocked(s.id, true, nil)
		} else {
			c.out.headersLocked(s.id, trailer, true)
		}
	})
	c.mu.Lock()
	asking := !s.callerDone
	c.mu.Unlock()
	if asking {
		s.server.cancel(s)
	}
}

// endHere ends a call with a status of the relay's own, for the server as well.
func (c *caller) endHere(s *stream, code codes.Code, message string) {
	if c.answerHere(s, code, message) && s.server != nil {
		s.server.cancel(s)
	}
}
