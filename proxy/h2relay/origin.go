package h2relay

import (
	"context"
	"math"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/proxy/unixsock"
)

// Origin is what is known of a call's caller.
type Origin struct {
	// PID is the process that connected; 0 if that is unknown, or in another PID namespace.
	PID int
	// Timeout is how long it waits for the answer; 0 if it has not said.
	Timeout time.Duration
}

type originKey struct{}

// OriginOf returns the origin of the call that an [Interceptor]'s context belongs to.
func OriginOf(ctx context.Context) Origin {
	if o, ok := ctx.Value(originKey{}).(Origin); ok {
		return o
	}
	return Origin{}
}

func pidOf(conn net.Conn) int {
	if unix, ok := conn.(*net.UnixConn); ok {
		if peer, err := unixsock.PeerOf(unix); err == nil {
			return int(peer.PID)
		}
	}
	return 0
}

// parseTimeout reads a grpc-timeout (gRPC over HTTP/2, "Timeout"); 0 if it is malformed or out of range.
func parseTimeout(text string) time.Duration {
	if text == "" {
		return 0
	}
	units := [...]time.Duration{time.Hour, time.Minute, time.Second, time.Millisecond, time.Microsecond, time.Nanosecond}
	unit := strings.IndexByte("HMSmun", text[len(text)-1])
	n, err := strconv.ParseInt(text[:len(text)-1], 10, 64)
	if err != nil || unit < 0 || n < 0 || time.Duration(n) > math.MaxInt64/units[unit] {
		return 0
	}
	return time.Duration(n) * units[unit]
}
