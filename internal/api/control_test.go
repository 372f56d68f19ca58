package api_test

import (
	"context"
	"errors"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/internal/api"
)

func listen(t *testing.T) (net.Listener, string) {
	t.Helper()
	socket := filepath.Join(t.TempDir(), "socket")
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() }) //nolint:errcheck // a server may have closed it
	return l, socket
}

// Work may take ten minutes. That the process is stopped, or hangs, is reported as soon as for any
// other request.
func TestWhoDoesNotAnswerIsNotWaitedForAsForWork(t *testing.T) {
	t.Parallel()
	_, socket := listen(t) // connections wait there and are never accepted
	began := time.Now()
	err := api.Send(t.Context(), socket, http.MethodPost, "/work", nil, nil)
	if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "does not answer within "+api.Timeout.String()) {
		t.Errorf("got %v", err)
	}
	if took := time.Since(began); took > 6*api.Timeout {
		t.Errorf("it took %s", took)
	}
	if err := api.Send(t.Context(), filepath.Join(t.TempDir(), "none"), http.MethodPost, "/work", nil, nil); !errors.Is(err, api.ErrNotRunning) {
		t.Errorf("without a socket: %v", err)
	}
}

// A server that answers at all gets the work request, whatever it answers for an unknown path.
func TestWorkIsAskedFor(t *testing.T) {
	t.Parallel()
	l, socket := listen(t)
	server := api.Server(map[string]api.Func{
		"POST /work": api.With(func(_ context.Context, asked string) (any, error) { return map[string]int{asked: 3}, nil }),
	})
	served := make(chan error, 1)
	go func() { served <- api.Serve(server, l) }()
	var got struct {
		Done int `json:"done"`
	}
	if err := api.Send(t.Context(), socket, http.MethodPost, "/work", "done", &got); err != nil || got.Done != 3 {
		t.Errorf("got %+v, %v", got, err)
	}
	if err := api.Send(t.Context(), socket, http.MethodPost, "/none", nil, nil); err == nil || !strings.Contains(err.Error(), "404") {
		t.Errorf("an unknown path gives %v", err)
	}
	if err := server.Close(); err != nil {
		t.Error(err)
	}
	if err := <-served; err != nil {
		t.Error(err)
	}
}
