package unixsock

import (
	"io"
	"net"
	"os"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Quick returns what reads and writes a connection without telling Go's scheduler of each system
// call. The calls never block, but in an idle process each announced one wakes the runtime's
// monitor thread, which is a third of the cost of a small call through a relay. Deadlines and Close
// work as before. One goroutine may read at a time, and one write.
func Quick(conn net.Conn) io.ReadWriter {
	socket, ok := conn.(*net.UnixConn)
	if !ok {
		return conn
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return conn
	}
	return &quick{raw: raw, read: newTransfer(unix.SYS_RECVFROM), write: newTransfer(unix.SYS_SENDTO)}
}

type quick struct {
	raw         syscall.RawConn
	read, write *transfer
}

// transfer is one direction's system call, with its argument and results.
type transfer struct {
	data  []byte
	n     int
	errno syscall.Errno
	// try makes the call, and returns false if the socket is not ready.
	try func(fd uintptr) bool
}

func newTransfer(call uintptr) *transfer {
	t := &transfer{}
	t.try = func(fd uintptr) bool {
		for {
			n, _, errno := unix.RawSyscall6(call, fd, uintptr(unsafe.Pointer(&t.data[0])), uintptr(len(t.data)), unix.MSG_DONTWAIT|unix.MSG_NOSIGNAL, 0, 0)
			if t.n, t.errno = int(n), errno; errno != unix.EINTR {
				return errno != unix.EAGAIN
			}
		}
	}
	return t
}

// do transfers some of data, which is not empty; when calls t.try each time that the socket is ready.
func (t *transfer) do(name string, when func(func(uintptr) bool) error, data []byte) (int, error) {
	t.data = data
	err := when(t.try)
	switch t.data = nil; {
	case err != nil:
		return 0, err
	case t.errno != 0:
		return 0, os.NewSyscallError(name, t.errno)
	}
	return t.n, nil
}

// Read implements [io.Reader].
func (q *quick) Read(b []byte) (int, error) {
	if len(b) == 0 {
		return 0, nil
	}
	n, err := q.read.do("read", q.raw.Read, b)
	if n == 0 && err == nil {
		err = io.EOF
	}
	return n, err
}

// Write implements [io.Writer].
func (q *quick) Write(b []byte) (written int, _ error) {
	for written < len(b) {
		n, err := q.write.do("write", q.raw.Write, b[written:])
		if written += n; err != nil {
			return written, err
		}
	}
	return written, nil
}

// QuickConn is a connection that reads and writes by [Quick].
func QuickConn(conn net.Conn) net.Conn { return quickConn{conn, Quick(conn)} }

type quickConn struct {
	net.Conn
	quick io.ReadWriter
}

func (c quickConn) Read(p []byte) (int, error)  { return c.quick.Read(p) }
func (c quickConn) Write(p []byte) (int, error) { return c.quick.Write(p) }
