package proxy_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/cleave-cri/cleave/proxy"
	"github.com/cleave-cri/cleave/proxy/proxytest"
)

// A watch fails a call that the runtime has answered with success.
func TestWatchAbortsFromEnded(t *testing.T) {
	t.Parallel()
	const method = "/runtime.v1.ImageService/PullImage"
	w := newProxy(t, proxy.Config{Watches: map[string]proxy.WatchFunc{method: func(_ context.Context, r []byte, abort chan<- error) (func(), error) {
		fits := string(r) == "fits"
		return func() {
			if !fits {
				abort <- status.Error(codes.ResourceExhausted, "no room")
			}
		}, nil
	}}})
	w.startRuntime(t, proxytest.NewEchoRuntime())
	for range 100 { // the abort must always be ahead of the runtime's status
		for request, want := range map[string]codes.Code{"fits": codes.OK, "large": codes.ResourceExhausted} {
			if got := proxytest.Do(t.Context(), w.through, proxytest.Call{Method: method, Requests: [][]byte{[]byte(request)}}); got.Code != want {
				t.Fatalf("%s: answered %v %q, want %v", request, got.Code, got.Message, want)
			}
		}
	}
}

func TestAnAbortedCallIsAnsweredAfterItHasEnded(t *testing.T) {
	t.Parallel()
	const method = "/runtime.v1.ImageService/PullImage"
	var ended atomic.Bool
	w := newProxy(t, proxy.Config{Watches: map[string]proxy.WatchFunc{method: func(_ context.Context, _ []byte, abort chan<- error) (func(), error) {
		abort <- status.Error(codes.ResourceExhausted, "no room")
		return func() { <-time.After(100 * time.Millisecond); ended.Store(true) }, nil
	}}})
	w.startRuntime(t, proxytest.NewEchoRuntime())
	if got := proxytest.Do(t.Context(), w.through, proxytest.Call{Method: method, Requests: [][]byte{[]byte("large")}}); got.Code != codes.ResourceExhausted || !ended.Load() {
		t.Errorf("answered %v %q; ended by then: %t", got.Code, got.Message, ended.Load())
	}
}
