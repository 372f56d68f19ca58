package status

import (
	"context"
	"net"
	"path/filepath"
	"sync/atomic"
	"testing"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/proxy"
)

// TestOneLateAnswerIsNoOutage: on a busy node a command may miss one answer of a runtime that works.
func TestOneLateAnswerIsNoOutage(t *testing.T) {
	t.Parallel()
	n := start(t, "node")
	once := n.lateRuntime(t, "once.sock", 1)
	n.saysAlone(t, "status --runtime-endpoint "+once, notice+`No disk is short`)
	always := n.lateRuntime(t, "always.sock", 100)
	n.saysAlone(t, "status --runtime-endpoint "+always, notice+`STOP   no pod can start: [^\n]* does not answer`)
}

// lateRuntime returns a socket that leads to containerd. Once the containers were listed, so many calls of Version come too late.
func (n *fullNode) lateRuntime(t *testing.T, name string, lateCalls int32) (socket string) {
	t.Helper()
	var hasListed atomic.Bool
	var versionCalls atomic.Int32
	cfg := proxy.Config{Upstream: n.Cleave.Config().Runtime.Endpoint.Path()}
	cfg.Gate(runtimeapi.RuntimeService_ListContainers_FullMethodName, func(context.Context) error {
		hasListed.Store(true)
		return nil
	})
	cfg.Gate(runtimeapi.RuntimeService_Version_FullMethodName, func(ctx context.Context) error {
		if hasListed.Load() && versionCalls.Add(1) <= lateCalls {
			<-ctx.Done()
		}
		return nil
	})
	socket = filepath.Join(n.Run.Dir(), name)
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: socket, Net: "unix"})
	testnode.Must(t, err)
	server := proxy.New(cfg)
	go server.Serve(listener) //nolint:errcheck // it ends with Drain
	t.Cleanup(func() { testnode.Must(t, server.Drain(context.WithoutCancel(t.Context()))) })
	return socket
}
