package h2relay_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cleave-cri/cleave/proxy/h2relay"
)

// message returns a message as it is on the wire.
func message(content string) []byte { return wire(0, []byte(content)) }

func wire(compressed byte, content []byte) []byte {
	b := binary.BigEndian.AppendUint32([]byte{compressed}, uint32(len(content)))
	return append(b, content...)
}

func zipped(t *testing.T, content string) []byte {
	t.Helper()
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	if _, err := w.Write([]byte(content)); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// better puts a word before each message, in both directions.
func better() *h2relay.Interceptor {
	return &h2relay.Interceptor{
		Request: func(_ context.Context, m []byte) ([]byte, error) { return append([]byte("asked "), m...), nil },
		Answer:  func(_ context.Context, m []byte) []byte { return append([]byte("said "), m...) },
	}
}

// Messages are changed whole, in whatever frames they come, and pass in the order in which they
// came.
func TestInterceptedMessages(t *testing.T) {
	t.Parallel()
	large := strings.Repeat("0123456789", 20_000)
	for name, tc := range map[string]struct {
		encoding string
		sent     []byte
		// up and down are what arrives of it.
		up, down []byte
	}{
		"one":            {"", message("a"), message("asked a"), message("said a")},
		"several":        {"", slicesOf(message("a"), message(""), message("c")), slicesOf(message("asked a"), message("asked "), message("asked c")), slicesOf(message("said a"), message("said "), message("said c"))},
		"none":           {"", nil, nil, nil},
		"large":          {"", message(large), message("asked " + large), message("said " + large)},
		"cut off":        {"", slicesOf(message("a"), message("bcd")[:7]), slicesOf(message("asked a"), message("bcd")[:7]), slicesOf(message("said a"), message("bcd")[:7])},
		"half a prefix":  {"", []byte{0, 0}, []byte{0, 0}, []byte{0, 0}},
		"compressed":     {"gzip", wire(1, zipped(t, "a")), message("asked a"), message("said a")},
		"as it is":       {"gzip", message("a"), message("asked a"), message("said a")},
		"other encoding": {"zstd", wire(1, []byte("z")), message("asked z"), message("said z")},
		"no gzip":        {"gzip", wire(1, []byte("z")), message("asked z"), message("said z")},
	} {
		for _, frame := range []int{1, 3, 16 << 10} {
			if frame < 100 && len(tc.sent) > 10_000 {
				continue
			}
			t.Run(fmt.Sprintf("%s in frames of %d", name, frame), func(t *testing.T) {
				t.Parallel()
				w := newWorld(t)
				w.intercept = better
				wide := http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1 << 20}
				caller := w.caller(wide)
				caller.must(caller.f.WriteWindowUpdate(0, 1<<20))
				caller.call(1, "/held/call", false, "grpc-encoding", tc.encoding, "content-length", fmt.Sprint(len(tc.sent)))
				server := w.server(wide)
				server.must(server.f.WriteWindowUpdate(0, 1<<20))
				if e := server.untilKind(http2.FrameHeaders, 1); e.fields["content-length"] != "" {
					t.Errorf("the request's header has the old length %s", e.fields["content-length"])
				}
				send := func(p *peer, end bool) {
					rest := tc.sent
					for len(rest) > 0 {
						n := min(len(rest), frame)
						if n < 100 {
							p.must(p.f.WriteDataPadded(1, false, rest[:n], make([]byte, 3)))
						} else {
							p.must(p.f.WriteData(1, false, rest[:n]))
						}
						rest = rest[n:]
					}
					if end {
						p.must(p.f.WriteData(1, true, nil))
					}
				}
				w.served.Go(func() { send(caller, true) })
				var got []byte
				server.until("the request", func(e event) bool { got = append(got, e.data...); return e.end })
				if !bytes.Equal(got, tc.up) {
					t.Errorf("the server got %.50q, want %.50q", got, tc.up)
				}
				server.headers(1, false, ":status", "200", "grpc-encoding", tc.encoding, "x-header", "1")
				w.served.Go(func() {
					send(server, false)
					server.headers(1, true, "grpc-status", "0", "x-trailer", "\xff")
				})
				fields, got := caller.answered(1)
				if !bytes.Equal(got, tc.down) {
					t.Errorf("the caller got %.50q, want %.50q", got, tc.down)
				}
				if fields["x-header"] != "1" || fields["x-trailer"] != "\xff" || fields["grpc-status"] != "0" {
					t.Errorf("header and trailer: %q", fields)
				}
			})
		}
	}
}

func slicesOf(parts ...[]byte) []byte { return bytes.Join(parts, nil) }

// Windows of any size on either side, also when they change during a call, are kept and don't stop
// a message.
func TestInterceptedWindows(t *testing.T) {
	t.Parallel()
	want := strings.Repeat("0123456789", 10_000)
	for _, initial := range []uint32{0, 1000, 65535, 1<<31 - 1} {
		for _, then := range []uint32{0, 10, 200_000} {
			t.Run(fmt.Sprintf("%d then %d", initial, then), func(t *testing.T) {
				t.Parallel()
				w := newWorld(t)
				w.intercept = better
				caller := w.caller(http2.Setting{ID: http2.SettingInitialWindowSize, Val: initial})
				caller.acknowledged()
				caller.call(1, "/held/call", false)
				server := w.server(http2.Setting{ID: http2.SettingInitialWindowSize, Val: initial})
				seen := 0 // they come in any order
				server.until("the call and the acknowledgement", func(e event) bool {
					if e.kind == http2.FrameHeaders || e.kind == http2.FrameSettings && e.ack {
						seen++
					}
					return seen == 2
				})
				server.must(server.f.WriteSettingsAck()) // of the relay's first settings
				for _, way := range []struct {
					from, to *peer
					want     string
				}{{caller, server, "asked "}, {server, caller, "said "}} {
					if way.from == server {
						server.headers(1, false, ":status", "200")
					}
					sent := make(chan struct{})
					w.served.Go(func() {
						way.from.send(message(want))
						close(sent)
						if way.from == server { // the relay waits for it to apply the caller's settings
							for _, err := server.f.ReadFrame(); err == nil; _, err = server.f.ReadFrame() {
								_ = server.f.WriteSettingsAck() //nolint:errcheck // the test may be over
							}
						}
					})
					way.to.take(t, message(way.want+want), int(initial), then)
					<-sent
				}
			})
		}
	}
}

// send sends the last bytes of call 1, as the relay makes room: it does for a whole message,
// whatever the receiver's windows.
func (p *peer) send(rest []byte) {
	stream, connection := 65535, 1<<20 // the relay has enlarged the connection's window at its beginning
	for len(rest) > 0 {
		if n := min(len(rest), stream, connection, 16<<10); n > 0 {
			if p.f.WriteData(1, n == len(rest), rest[:n]) != nil {
				return
			}
			rest, stream, connection = rest[n:], stream-n, connection-n
			continue
		}
		e, err := p.read()
		switch {
		case err != nil:
			p.t.Errorf("%d bytes are left: %v", len(rest), err)
			return
		case e.kind == http2.FrameSettings && !e.ack:
			_ = p.f.WriteSettingsAck() //nolint:errcheck // the test may be over
		case e.kind == http2.FrameWindowUpdate && e.id == 0:
			connection += int(e.amount)
		case e.kind == http2.FrameWindowUpdate:
			stream += int(e.amount)
		}
	}
}

// acknowledged reads up to an acknowledgement of settings, and returns the data before.
func (p *peer) acknowledged() (data []byte) {
	p.until("the acknowledgement", func(e event) bool {
		data = append(data, e.data...)
		return e.kind == http2.FrameSettings && e.ack
	})
	return data
}

// take reads a message of call 1 with small windows: it makes room in pieces, and changes the
// initial window at first.
func (p *peer) take(t *testing.T, want []byte, stream int, then uint32) {
	t.Helper()
	before, connection := stream, 65535
	p.must(p.f.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: then}))
	got := p.acknowledged() // sent under the old window
	stream += int(then) - before - len(got)
	connection -= len(got)
	for len(got) < len(want) {
		if stream <= 0 {
			p.must(p.f.WriteWindowUpdate(1, uint32(7000-stream)))
			stream = 7000
		}
		if connection <= 0 {
			p.must(p.f.WriteWindowUpdate(0, uint32(9000-connection)))
			connection = 9000
		}
		e := p.until("data", func(e event) bool { return e.kind == http2.FrameData })
		got = append(got, e.data...)
		stream -= len(e.data)
		connection -= len(e.data)
		if stream < 0 || connection < 0 {
			t.Fatalf("%d and %d bytes more than the windows", -stream, -connection)
		}
	}
	if !bytes.Equal(got, want) {
		t.Errorf("got %d bytes that are not the %d sent", len(got), len(want))
	}
}

// A message above the limit passes unchanged, in pieces, and the next one is changed again.
func TestMessageLargerThanTheLimit(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	var taken atomic.Int64
	w.intercept = func() *h2relay.Interceptor {
		i := better()
		ask := i.Request
		i.Request = func(ctx context.Context, m []byte) ([]byte, error) { taken.Add(1); return ask(ctx, m) }
		return i
	}
	w.serveGRPC(echo)
	cs, err := w.dialGRPC().NewStream(t.Context(), both, "/held/echo")
	if err != nil {
		t.Fatal(err)
	}
	tooLarge := noise(h2relay.MessageMax + 1)
	for _, tc := range []struct{ sent, want []byte }{
		{[]byte("a"), []byte("said asked a")}, {tooLarge, tooLarge}, {[]byte("b"), []byte("said asked b")},
		{tooLarge[:h2relay.MessageMax-20], slicesOf([]byte("said asked "), tooLarge[:h2relay.MessageMax-20])},
	} {
		var got []byte
		if err := cs.SendMsg(tc.sent); err != nil {
			t.Fatal(err)
		}
		if err := cs.RecvMsg(&got); err != nil || !bytes.Equal(got, tc.want) {
			t.Fatalf("got %d bytes for %d, %v", len(got), len(tc.sent), err)
		}
	}
	if n := taken.Load(); n != 3 {
		t.Errorf("the interceptor got %d requests, want 3", n)
	}
}

// Errors of the server pass with message, details and trailer, before and after a first answer.
func TestInterceptedErrors(t *testing.T) {
	t.Parallel()
	for _, answers := range []int{0, 2} {
		w := newWorld(t)
		w.intercept = better
		w.serveGRPC(func(_ any, ss grpc.ServerStream) error {
			for range answers {
				if err := ss.SendMsg([]byte("a")); err != nil {
					return err
				}
			}
			ss.SetTrailer(metadata.MD{"why-bin": {"\x00\xff"}})
			st, err := status.New(codes.NotFound, "no: ünd schluß").WithDetails(durationpb.New(time.Minute))
			if err != nil {
				return err
			}
			return st.Err()
		})
		cs, err := w.dialGRPC().NewStream(t.Context(), both, "/held/fails")
		if err != nil {
			t.Fatal(err)
		}
		if err := cs.SendMsg([]byte("a")); err != nil && !errors.Is(err, io.EOF) { // the server may have ended the call already
			t.Fatal(err)
		}
		for range answers {
			var got []byte
			if err := cs.RecvMsg(&got); err != nil || string(got) != "said a" {
				t.Errorf("got %q, %v", got, err)
			}
		}
		err = cs.RecvMsg(new([]byte))
		if status.Code(err) != codes.NotFound || len(status.Convert(err).Details()) != 1 || !strings.Contains(err.Error(), "ünd schluß") || cs.Trailer().Get("why-bin")[0] != "\x00\xff" {
			t.Errorf("got %v, trailer %q", err, cs.Trailer())
		}
	}
}

// Whatever ends a call, its interceptor is told once, its context ends, and nothing waits for it.
func TestInterceptedCallEnds(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name string
		end  func(w *world, caller, server *peer)
		// want is the status that the caller gets, empty if it gets none.
		want string
	}{
		{"answered", func(_ *world, _, server *peer) { server.answer(1, string(message("a"))) }, "0"},
		{"without trailer", func(_ *world, _, server *peer) {
			server.headers(1, false, ":status", "200", "grpc-status", "0")
			server.must(server.f.WriteData(1, true, message("a")))
		}, "0"},
		{"refused by the server", func(_ *world, _, server *peer) { server.headers(1, true, ":status", "200", "grpc-status", "7") }, "7"},
		{"the server dies in a message", func(_ *world, _, server *peer) {
			server.headers(1, false, ":status", "200")
			server.must(server.f.WriteData(1, false, message("half")[:7]))
			server.must(server.conn.Close())
		}, "14"},
		{"the server dies after its answer", func(_ *world, _, server *peer) {
			server.answer(1, string(message("a")))
			server.must(server.conn.Close())
		}, "0"},
		{"the server resets", func(_ *world, caller, server *peer) {
			server.must(server.f.WriteRSTStream(1, http2.ErrCodeInternal))
			if e := caller.untilKind(http2.FrameRSTStream, 1); e.code != http2.ErrCodeInternal {
				caller.t.Errorf("reset with %v", e.code)
			}
		}, ""},
		{"the caller resets", func(_ *world, caller, server *peer) {
			server.headers(1, false, ":status", "200")
			server.must(server.f.WriteData(1, false, message("half")[:7]))
			caller.must(caller.f.WriteRSTStream(1, http2.ErrCodeCancel))
			if e := server.untilKind(http2.FrameRSTStream, 1); e.code != http2.ErrCodeCancel {
				server.t.Errorf("reset with %v", e.code)
			}
		}, ""},
		{"the caller leaves", func(_ *world, caller, server *peer) { caller.must(caller.conn.Close()); server.ends() }, ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			ended, contexts := make(chan struct{}, 2), make(chan context.Context, 1)
			w.intercept = func() *h2relay.Interceptor {
				i := &h2relay.Interceptor{}
				i.Request = func(ctx context.Context, _ []byte) ([]byte, error) {
					contexts <- ctx
					i.End = func() { ended <- struct{}{} }
					return nil, nil
				}
				return i
			}
			caller := w.caller()
			caller.call(1, "/held/call", false)
			caller.must(caller.f.WriteData(1, true, message("request")))
			server := w.server()
			server.untilKind(http2.FrameData, 1)
			tc.end(w, caller, server)
			if tc.want != "" {
				if fields, _ := caller.answered(1); fields["grpc-status"] != tc.want {
					t.Errorf("got %v, want status %s", fields, tc.want)
				}
			}
			next(t, ended)
			next(t, next(t, contexts).Done())
			_ = caller.conn.Close() //nolint:errcheck // may be closed
			w.served.Wait()
			if len(ended) > 0 {
				t.Error("the interceptor was told twice")
			}
		})
	}
}

// The end of an answer waits for the interceptor, the answer itself does not, and neither do other
// calls.
func TestEndWaitsForTheInterceptor(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	released := make(chan struct{})
	release := sync.OnceFunc(func() { close(released) })
	t.Cleanup(release)
	w.intercept = func() *h2relay.Interceptor { return &h2relay.Interceptor{End: func() { <-released }} }
	caller := w.caller()
	caller.call(1, "/held/call", true)
	server := w.server()
	server.untilKind(http2.FrameHeaders, 1)
	server.answer(1, string(message("a")))
	if e := caller.untilKind(http2.FrameData, 1); e.end || !bytes.Equal(e.data, message("a")) {
		t.Errorf("got %+v", e)
	}
	works(t, caller, server, 3)
	release()
	if e := caller.untilKind(http2.FrameHeaders, 1); !e.end || e.fields["grpc-status"] != "0" {
		t.Errorf("got %+v", e)
	}
}

// A refused call ends with the interceptor's status, and the server gets no message.
func TestInterceptorRefuses(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.intercept = func() *h2relay.Interceptor {
		return &h2relay.Interceptor{Request: func(context.Context, []byte) ([]byte, error) {
			return nil, status.Error(codes.ResourceExhausted, "full")
		}}
	}
	caller := w.caller()
	caller.call(1, "/held/call", false)
	server := w.server()
	server.untilKind(http2.FrameHeaders, 1)
	server.headers(1, false, ":status", "200", "x-early", "1")
	caller.must(caller.f.WriteData(1, true, message("request")))
	if fields, data := caller.answered(1); fields["grpc-status"] != "8" || fields["grpc-message"] != "full" || fields["x-early"] != "" || len(data) > 0 {
		t.Errorf("got %v %q", fields, data)
	}
	server.until("the reset", func(e event) bool {
		if e.kind == http2.FrameData {
			t.Errorf("the server got %q", e.data)
		}
		return e.kind == http2.FrameRSTStream && e.id == 1
	})
	works(t, caller, server, 3)
}

// A panic ends the connection, not the process.
func TestInterceptorPanics(t *testing.T) {
	t.Parallel()
	for name, i := range map[string]h2relay.Interceptor{
		"request": {Request: func(context.Context, []byte) ([]byte, error) { panic(errors.New("bug")) }},
		"answer":  {Answer: func(context.Context, []byte) []byte { panic(errors.New("bug")) }},
		"end":     {End: func() { panic(errors.New("bug")) }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			w.intercept = func() *h2relay.Interceptor { return &i }
			caller := w.caller()
			caller.call(1, "/held/call", false)
			server := w.server()
			caller.must(caller.f.WriteData(1, true, message("request")))
			if name != "request" {
				server.untilKind(http2.FrameHeaders, 1)
				server.headers(1, false, ":status", "200", "content-type", "application/grpc")
				server.must(server.f.WriteData(1, false, message("a")))
			}
			if name == "end" { // after a panic there is no connection to write to
				server.headers(1, true, "grpc-status", "0")
			}
			caller.ends()
			server.ends()
		})
	}
}
