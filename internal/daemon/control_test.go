package daemon

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.uber.org/zap"
	zaptest "go.uber.org/zap/zaptest/observer"
	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/api/inspect"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/upstream"
	"github.com/cleave-cri/cleave/released"
)

func listen(t *testing.T, path string) net.Listener {
	t.Helper()
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// shortDir is a folder for sockets. The test's own contains the test's name, which is too long for
// a socket.
func shortDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "daemon")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}

// serveRuntime serves a runtime on a socket until the test ends.
func serveRuntime(t *testing.T, path string, runtime runtimeapi.RuntimeServiceServer) {
	t.Helper()
	l, server := listen(t, path), grpc.NewServer()
	runtimeapi.RegisterRuntimeServiceServer(server, runtime)
	served := make(chan error, 1)
	go func() { served <- server.Serve(l) }()
	t.Cleanup(func() {
		server.Stop()
		if err := <-served; err != nil {
			t.Error(err)
		}
	})
}

// brokenListener can't accept.
type brokenListener struct{ net.Listener }

var errBroken = errors.New("broken")

func (brokenListener) Accept() (net.Conn, error) { return nil, errBroken }

// TestControlSocketThatBreaksIsTold: the proxy continues without it.
func TestControlSocketThatBreaksIsTold(t *testing.T) {
	t.Parallel()
	l := listen(t, filepath.Join(t.TempDir(), "control.sock"))
	logs, seen := zaptest.New(zap.ErrorLevel)
	serveControl(controlServer(nil, http.NotFoundHandler()), brokenListener{l}, zap.New(logs))
	if seen.Len() != 1 || !strings.Contains(fmt.Sprint(seen.All()[0].ContextMap()["error"]), errBroken.Error()) {
		t.Errorf("the log says %v, want one error %v", seen.All(), errBroken)
	}
	// A server that was closed is no fault.
	closed := controlServer(nil, http.NotFoundHandler())
	if err := closed.Close(); err != nil {
		t.Fatal(err)
	}
	serveControl(closed, l, zap.New(logs))
	if seen.Len() != 1 {
		t.Errorf("the log says %v, want nothing of the closed one", seen.All()[1:])
	}
}

// namedRuntime is a runtime that returns its name.
type namedRuntime struct {
	runtimeapi.UnimplementedRuntimeServiceServer
}

func (namedRuntime) Version(context.Context, *runtimeapi.VersionRequest) (*runtimeapi.VersionResponse, error) {
	return &runtimeapi.VersionResponse{RuntimeName: "named", RuntimeVersion: "7"}, nil
}

// TestRuntimeSocketWithOddLetters: a path is not a URL.
func TestRuntimeSocketWithOddLetters(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"100%.sock", "a%41b.sock", "what?.sock", "no#1.sock", "with space.sock"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			path := filepath.Join(shortDir(t), name)
			serveRuntime(t, path, namedRuntime{})
			conn, err := upstream.Connect(path, upstream.Plain(path))
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = conn.Close() }) //nolint:errcheck // end of test
			if s := inspect.RuntimeStatus(t.Context(), conn, path); s.Error != "" || s.Name != "named" {
				t.Errorf("the runtime says %+v", s)
			}
		})
	}
}

// TestReleasedRoutes: the routes of earlier releases still answer.
func TestReleasedRoutes(t *testing.T) {
	t.Parallel()
	p := &process{inspector: inspect.New(inspect.Options{Node: node.Live{Source: &node.Observer{}}, Log: zap.NewNop()})}
	routes := slices.Collect(maps.Keys(p.routes()))
	released.Check(t, "control", "answer on the old path too", append(routes, "GET "+api.MetricsPath))
}
