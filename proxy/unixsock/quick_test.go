package unixsock

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

func TestQuickIsLikeItsConnection(t *testing.T) {
	t.Parallel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "unix", filepath.Join(t.TempDir(), "s"))
	must(err)
	defer func() { must(l.Close()) }()
	from, err := (&net.Dialer{}).DialContext(t.Context(), "unix", l.Addr().String())
	must(err)
	to, err := l.Accept()
	must(err)
	reader := Quick(to)

	must(to.SetReadDeadline(time.Now().Add(time.Millisecond)))
	if _, err := reader.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("after the deadline: %v", err)
	}
	must(to.SetReadDeadline(time.Time{}))

	sent := bytes.Repeat([]byte("more than a socket holds"), 200_000)
	ended := make(chan error)
	go func() {
		_, err := Quick(from).Write(sent)
		ended <- errors.Join(err, from.Close())
	}()
	if got, err := io.ReadAll(reader); err != nil || !bytes.Equal(got, sent) {
		t.Errorf("read %d of %d bytes: %v", len(got), len(sent), err)
	}
	must(<-ended)

	if _, err := reader.Write(sent); !errors.Is(err, syscall.EPIPE) {
		t.Errorf("writing to a peer that has gone: %v", err)
	}
	must(to.Close())
	if _, err := reader.Read(make([]byte, 1)); !errors.Is(err, net.ErrClosed) {
		t.Errorf("after Close: %v", err)
	}
}
