package upstream

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/internal/node/runtimes"
)

// failure is a call's error with a text for people. Its status is still gRPC's.
type failure struct{ status *status.Status }

func (f failure) Error() string              { return f.status.Message() }
func (f failure) GRPCStatus() *status.Status { return f.status }

// explain words the error of a call to a socket. dialed is the error of the last attempt to connect; frozen says why
// the process there can't answer, if that is known.
func explain(err error, path string, dialed error, frozen func() string) error {
	s, ok := status.FromError(err)
	if err == nil || !ok {
		return err
	}
	var text string
	switch code := s.Code(); {
	case code != codes.DeadlineExceeded && code != codes.Unavailable:
		return failure{s}
	case errors.Is(dialed, fs.ErrNotExist), errors.Is(dialed, syscall.ECONNREFUSED):
		text = fmt.Sprintf("%s is not running (no answer on %s)", runtimes.At(path).Name, path)
	case errors.Is(dialed, fs.ErrPermission):
		text = fmt.Sprintf("only root may use %s: run it as root", path)
	default:
		if text = frozen(); text == "" && code == codes.DeadlineExceeded {
			text = fmt.Sprintf("%s does not answer in time on %s", runtimes.At(path).Name, path)
		}
	}
	if text == "" {
		return failure{s}
	}
	return failure{status.New(s.Code(), text)}
}

// explainedStream words the errors of a stream.
type explainedStream struct {
	grpc.ClientStream
	explain func(error) error
}

func (s explainedStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if errors.Is(err, io.EOF) {
		return err
	}
	return s.explain(err)
}

// pingWithin is how long containerd may take to show that it answers.
const pingWithin = 3 * time.Second

// Ping returns nil if containerd answers on a connection, and otherwise the reason.
func Ping(ctx context.Context, conn grpc.ClientConnInterface) error {
	ctx, cancel := context.WithTimeout(ctx, pingWithin)
	defer cancel()
	_, err := runtimeapi.NewRuntimeServiceClient(conn).Version(ctx, &runtimeapi.VersionRequest{})
	if code := status.Code(err); code == codes.DeadlineExceeded || code == codes.Unavailable {
		return err
	}
	return nil // a containerd without CRI answers, too
}
