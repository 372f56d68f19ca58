package h2relay

import (
	"fmt"
	"net"
	"slices"
	"testing"

	"golang.org/x/net/http2"
)

func TestOnlyProbesWaitForTheNextFrame(t *testing.T) {
	t.Parallel()
	here, there := net.Pipe()
	go func() {
		o := newOutput(here)
		o.pong(probe)
		o.reset(1, http2.ErrCodeNo)
		o.pong([8]byte{1})
		o.pong(probe)
		o.reset(3, http2.ErrCodeNo)
		o.mu.Lock()
		o.dataLocked(5, true, nil)
		o.mu.Unlock()
		o.flush()
		_ = here.Close() //nolint:errcheck // a pipe
	}()
	var got []string
	framer := http2.NewFramer(nil, there)
	for frame, err := framer.ReadFrame(); err == nil; frame, err = framer.ReadFrame() {
		if ping, ok := frame.(*http2.PingFrame); ok && ping.IsAck() {
			got = append(got, fmt.Sprint("pong ", ping.Data[0]))
		} else {
			got = append(got, frame.Header().Type.String())
		}
	}
	if want := []string{"RST_STREAM", "pong 2", "pong 1", "RST_STREAM", "pong 2", "DATA"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
