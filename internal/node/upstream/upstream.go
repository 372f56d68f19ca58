// Package upstream creates the connections on which cleave's own processes call
// the container runtime, separate from the calls that the proxy passes on. It
// knows no specific calls.
package upstream

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"

	"github.com/cleave-cri/cleave/proxy/unixsock"
)

const (
	// connectTimeout is the minimum timeout of an attempt to connect.
	connectTimeout = 5 * time.Second
	// lastRetry is the longest pause between two attempts.
	lastRetry = 3 * time.Second
	// maxAnswer is the largest answer that containerd sends, in bytes (its
	// default max_send_message_size); a list of images may be large.
	maxAnswer = 16 << 20
)

// unpooled decodes an answer that came in pieces from a buffer of its size. gRPC's pool would
// take a megabyte for each above 32 KiB, and keep it.
type unpooled struct{ encoding.CodecV2 }

func (c unpooled) Unmarshal(pieces mem.BufferSlice, into any) error {
	if len(pieces) > 1 {
		pieces = mem.BufferSlice{mem.SliceBuffer(pieces.Materialize())}
	}
	return c.CodecV2.Unmarshal(pieces, into)
}

// DialFunc connects to the runtime.
type DialFunc func(ctx context.Context) (net.Conn, error)

// Plain connects to a unix socket.
func Plain(path string) DialFunc {
	return func(ctx context.Context) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "unix", path)
	}
}

// Connect returns a connection that dial opens when it is first used, and again
// when it breaks. It stays open while idle, so that a runtime that ends is
// noticed. path is for messages.
func Connect(path string, dial DialFunc) (*grpc.ClientConn, error) {
	dial, frozen := unixsock.Watched(dial)
	var dialed atomic.Pointer[error]
	dialed.Store(new(error))
	worded := func(err error) error { return explain(err, path, *dialed.Load(), frozen) }
	// The path is not part of the target, which is parsed as a URL: a % in
	// it would be decoded.
	conn, err := grpc.NewClient("passthrough:///localhost",
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		// With fixed windows gRPC sends no pings to size them.
		grpc.WithStaticStreamWindowSize(maxAnswer), grpc.WithStaticConnWindowSize(maxAnswer),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			conn, err := dial(ctx)
			dialed.Store(&err)
			if err != nil {
				return nil, unixsock.Shortage(err)
			}
			return unixsock.QuickConn(conn), nil
		}),
		grpc.WithUnaryInterceptor(func(ctx context.Context, method string, request, answer any, conn *grpc.ClientConn, call grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			return worded(call(ctx, method, request, answer, conn, opts...))
		}),
		grpc.WithStreamInterceptor(func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
			stream, err := open(ctx, desc, conn, method, opts...)
			if err != nil {
				return nil, worded(err)
			}
			return explainedStream{stream, worded}, nil
		}),
		grpc.WithDisableServiceConfig(),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxAnswer), grpc.ForceCodecV2(unpooled{encoding.GetCodecV2(proto.Name)})),
		grpc.WithIdleTimeout(0),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: lastRetry},
			MinConnectTimeout: connectTimeout,
		}),
	)
	if err != nil {
		return nil, fmt.Errorf("prepare questions to the container runtime at %s: %w", path, err)
	}
	return conn, nil
}
