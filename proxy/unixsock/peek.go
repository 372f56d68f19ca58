package unixsock

import (
	"errors"
	"fmt"
	"io"
	"net"

	"golang.org/x/sys/unix"
)

// ErrUndecided says that the maximum number of bytes was not enough for a
// decision.
var ErrUndecided = errors.New("the first bytes don't tell")

// Peek examines the first bytes from the other end without consuming them
// (recv(2), MSG_PEEK). It calls enough with the bytes so far, at most limit,
// again whenever there are more, until that returns true. The connection's read
// deadline applies. The connection needs no wrapper afterwards, so a server still gets its
// peer's credentials.
//
// The error is io.EOF if the other end hung up without sending anything,
// [ErrUndecided], or the system's, such as os.ErrDeadlineExceeded and
// net.ErrClosed.
func Peek(conn *net.UnixConn, limit int, enough func(first []byte) bool) error {
	raw, err := conn.SyscallConn()
	if err != nil {
		return fmt.Errorf("look at the first bytes: %w", err)
	}
	buf := make([]byte, limit)
	var peekErr error
	// Go's poller reports changes, not states: after a false the function is
	// called when more bytes have arrived, not at once for those that it has
	// already seen.
	err = raw.Read(func(fd uintptr) bool {
		for {
			n, _, err := unix.Recvfrom(int(fd), buf, unix.MSG_PEEK|unix.MSG_DONTWAIT)
			switch {
			case errors.Is(err, unix.EINTR):
				continue
			case errors.Is(err, unix.EAGAIN):
				return false
			case err != nil:
				peekErr = err
				return true
			case n == 0:
				peekErr = io.EOF
				return true
			case enough(buf[:n]):
				return true
			case n == limit:
				peekErr = ErrUndecided
				return true
			default:
				return false
			}
		}
	})
	if err = errors.Join(err, peekErr); err != nil {
		return fmt.Errorf("look at the first bytes: %w", err)
	}
	return nil
}
