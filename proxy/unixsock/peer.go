package unixsock

import (
	"context"
	"fmt"
	"net"

	"golang.org/x/sys/unix"
)

// Peer is the process at the other end of a connection, as the kernel recorded
// it when the process connected (unix(7), SO_PEERCRED).
type Peer struct {
	PID int32
	UID uint32
	GID uint32
}

// PeerOf asks the kernel for the process at the other end.
func PeerOf(conn *net.UnixConn) (Peer, error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return Peer{}, fmt.Errorf("ask who is at the other end: %w", err)
	}
	var cred *unix.Ucred
	var credErr error
	if err := raw.Control(func(fd uintptr) {
		cred, credErr = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
	}); err != nil {
		return Peer{}, fmt.Errorf("ask who is at the other end: %w", err)
	}
	if credErr != nil {
		return Peer{}, fmt.Errorf("ask who is at the other end: %w", credErr)
	}
	return Peer{PID: cred.Pid, UID: cred.Uid, GID: cred.Gid}, nil
}

// Listener is the process that listens on a socket; 0 if there is none, or it is in another PID namespace.
func Listener(ctx context.Context, path string) int {
	conn, err := (&net.Dialer{}).DialContext(ctx, "unix", path)
	if err != nil {
		return 0
	}
	defer conn.Close() //nolint:errcheck // nothing was sent
	unix, ok := conn.(*net.UnixConn)
	if !ok {
		return 0
	}
	peer, _ := PeerOf(unix) //nolint:errcheck // then it is 0
	return int(peer.PID)
}
