package gateway

import (
	"context"
	"io"
	"net"
	"net/http"
	"testing"
	"time"
)

// TestIdleConnectionsKeepNoOneOut: not a new caller, nor one of another address that is connected already.
func TestIdleConnectionsKeepNoOneOut(t *testing.T) {
	t.Parallel()
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- Run(ctx, l, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})) }()
	defer func() {
		if stop(); <-ended != nil {
			t.Error("the server has failed")
		}
	}()
	dial := func(from string) net.Conn {
		conn, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}).DialContext(ctx, "tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() }) //nolint:errcheck // the test is over
		return conn
	}
	earlier := dial("127.0.0.2")
	for range 3 * mostConnections {
		dial("127.0.0.1")
	}
	for _, conn := range []net.Conn{dial("127.0.0.1"), earlier} {
		_ = conn.SetDeadline(time.Now().Add(5 * time.Second)) //nolint:errcheck // before the idle ones time out
		_, _ = io.WriteString(conn, "GET / HTTP/1.0\r\n\r\n") //nolint:errcheck // then there is no answer
		if answer, err := io.ReadAll(conn); len(answer) == 0 {
			t.Errorf("no answer to %s: %v", conn.LocalAddr(), err)
		}
	}
}
