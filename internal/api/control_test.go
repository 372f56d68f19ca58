package api_test

import (
	"context"
	"errors"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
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

// onSocket serves HTTP on a unix socket and returns its path.
func onSocket(t *testing.T, handler http.Handler) string {
	t.Helper()
	l, path := listen(t)
	server := &http.Server{Handler: handler, ReadHeaderTimeout: api.Timeout}
	var served sync.WaitGroup
	served.Go(func() { _ = server.Serve(l) }) //nolint:errcheck // ends with Close
	t.Cleanup(func() {
		if err := server.Close(); err != nil {
			t.Error(err)
		}
		served.Wait()
	})
	return path
}

// TestAnswerThatIsNoStatus: the error has the server's own message, not that
// this is invalid JSON.
func TestAnswerThatIsNoStatus(t *testing.T) {
	t.Parallel()
	cases := []struct {
		name    string
		handler http.HandlerFunc
		want    []string
		not     string
	}{
		{"error in words", func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "encode the status: too odd", http.StatusInternalServerError)
		}, []string{"500 Internal Server Error", "encode the status: too odd"}, "invalid character"},
		{"error as JSON", func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, `{"pid": 1}`, http.StatusNotFound)
		}, []string{"is older than this program", "cleave handover"}, "404"},
		{"not JSON", func(w http.ResponseWriter, _ *http.Request) {
			_, _ = w.Write([]byte("hello")) //nolint:errcheck // the test fails then
		}, []string{"read the answer", "invalid character"}, ""},
	}
	for _, tc := range cases {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			path := onSocket(t, tc.handler)
			err := api.Socket(path).Ask(t.Context(), "ask for the status", http.MethodGet, api.StatusPath, nil, &struct{}{})
			if err == nil {
				t.Fatal("it is taken for a status")
			}
			for _, want := range append(tc.want, path) {
				if !strings.Contains(err.Error(), want) {
					t.Errorf("got %q without %q", err, want)
				}
			}
			// The path has random digits.
			if tc.not != "" && strings.Contains(strings.ReplaceAll(err.Error(), path, ""), tc.not) {
				t.Errorf("got %q, which is beside the point", err)
			}
		})
	}
}

// TestWorkMayTakeLong: a POST request continues, while a GET that takes as long
// is cancelled.
func TestWorkMayTakeLong(t *testing.T) {
	t.Parallel()
	working, goOn := make(chan struct{}), make(chan struct{})
	l, path := listen(t)
	server := api.Server(map[string]api.Func{
		"POST /work": api.Without(func(ctx context.Context) (any, error) {
			close(working)
			<-goOn
			return nil, ctx.Err()
		}),
		"GET /question": api.Without(func(ctx context.Context) (any, error) {
			ctx, cancel := context.WithTimeout(ctx, 3*time.Second) // three times the limit
			defer cancel()
			<-ctx.Done()
			return nil, nil
		}),
	})
	server.ReadTimeout, server.WriteTimeout = time.Second, time.Second
	served := make(chan error, 1)
	go func() { served <- api.Serve(server, l) }()
	worked := make(chan error, 1)
	go func() { worked <- api.Ask(t.Context(), path, http.MethodPost, "/work", nil) }()
	select {
	case <-working:
	case err := <-worked:
		t.Fatalf("the work did not begin: %v", err)
	}
	// The question begins later and is cancelled; the work is not.
	if err := api.Ask(t.Context(), path, http.MethodGet, "/question", nil); err == nil {
		t.Error("a question that takes long was answered")
	}
	close(goOn)
	if err := <-worked; err != nil {
		t.Errorf("the work was broken off: %v", err)
	}
	if err := errors.Join(server.Close(), <-served); err != nil {
		t.Error(err)
	}
}
