package health

import (
	"context"
	"net"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/internal/node/upstream"
)

type versionOnly struct {
	runtimeapi.UnimplementedRuntimeServiceServer
}

func (versionOnly) Version(context.Context, *runtimeapi.VersionRequest) (*runtimeapi.VersionResponse, error) {
	return &runtimeapi.VersionResponse{}, nil
}

func TestANewRuntimeIsNotDown(t *testing.T) {
	t.Parallel()
	socket := filepath.Join(t.TempDir(), "s")
	conn, err := upstream.Connect(socket, upstream.Plain(socket))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close() //nolint:errcheck // only asked
	if err := askVersion(t.Context(), conn, socket); err == nil || !strings.Contains(err.Error(), "is not running") {
		t.Fatalf("before its start the error is %v", err)
	}

	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	defer server.Stop()
	runtimeapi.RegisterRuntimeServiceServer(server, versionOnly{})
	go server.Serve(listener) //nolint:errcheck // it ends with the test
	if err := askVersion(t.Context(), conn, socket); err != nil {
		t.Errorf("right after its start the error is %v", err)
	}
}
