// Package unixsock creates the unix sockets that cleave listens on: it never
// takes over a live server's socket, never removes a file that is not a dead
// socket, and sets a socket's owner and mode before any process can connect. It
// contains no protocol.
package unixsock

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// The errors of this package.
var (
	// ErrInUse says that a running server answers on the path.
	ErrInUse = errors.New("the socket is in use by a running server")
	// ErrNotSocket says that the path exists and is not a socket.
	ErrNotSocket = errors.New("the path exists and is not a socket")
	// ErrNoDirectory says that the folder of the socket does not exist.
	ErrNoDirectory = errors.New("the socket's folder does not exist")
	// ErrReplaced says that the path leads to another file than the intended one.
	ErrReplaced = errors.New("another file is in the socket's place")
)

// dialTimeout bounds the check whether a server answers on a socket. A listener
// with a full queue makes a dial wait; that counts as alive.
const dialTimeout = time.Second

// Access is the owner and the permission bits of a socket.
type Access struct {
	UID, GID int
	// Mode has only permission bits. Connecting requires write permission
	// (unix(7), "Pathname socket ownership and permissions").
	Mode fs.FileMode
}

// RootOnly is the access of sockets that don't copy another's.
var RootOnly = Access{Mode: 0o600}

// AccessOf returns the access of an existing socket. The error is fs.ErrNotExist,
// [ErrNotSocket], or that of the system.
func AccessOf(path string) (Access, error) {
	info, err := os.Stat(path)
	if err != nil {
		return Access{}, fmt.Errorf("look at socket %s: %w", path, err)
	}
	if info.Mode()&fs.ModeSocket == 0 {
		return Access{}, fmt.Errorf("look at socket %s: %w", path, ErrNotSocket)
	}
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return Access{}, fmt.Errorf("look at socket %s: no owner in the answer of stat", path)
	}
	return Access{UID: int(st.Uid), GID: int(st.Gid), Mode: info.Mode().Perm()}, nil
}

// Apply sets this owner and mode on the socket file at path, if it is the one
// that id identifies, and on no other file ([ErrReplaced]).
func (a Access) Apply(path string, id ID) error {
	// An O_PATH descriptor refers to the file that was checked; a symlink is not
	// followed (open(2)).
	fd, err := unix.Open(path, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open socket %s: %w", path, err)
	}
	return errors.Join(a.applyTo(fd, path, id), unix.Close(fd))
}

func (a Access) applyTo(fd int, path string, id ID) error {
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return fmt.Errorf("look at socket %s: %w", path, err)
	}
	if (ID{Device: st.Dev, Inode: st.Ino}) != id {
		return fmt.Errorf("set the owner and mode of socket %s: %w", path, ErrReplaced)
	}
	if err := unix.Fchownat(fd, "", a.UID, a.GID, unix.AT_EMPTY_PATH); err != nil {
		return fmt.Errorf("set the owner of socket %s to %d:%d: %w", path, a.UID, a.GID, err)
	}
	// The mode can't be set through such a descriptor before Linux 6.6
	// (fchmodat2(2)), but through its path in /proc, which leads to the file
	// itself (proc_pid_fd(5)).
	if err := os.Chmod("/proc/self/fd/"+strconv.Itoa(fd), a.Mode.Perm()); err != nil {
		return fmt.Errorf("set the mode of socket %s to %#o: %w", path, a.Mode.Perm(), err)
	}
	return nil
}

// Listen creates a listening socket at an absolute path. A socket file without a
// server is replaced; a live one is not ([ErrInUse]), nor is any other file
// ([ErrNotSocket]).
//
// Between the check whether a socket is dead and its removal another process
// could bind the path and would lose its socket file. cleave's own processes
// exclude that with the lock on their state folder.
//
// Closing the listener leaves the file; see [Remove].
func Listen(path string, access Access) (*net.UnixListener, error) {
	if err := makeWay(path); err != nil {
		return nil, err
	}
	// No process may connect before the socket has its owner and mode. The file gets
	// the mode that the socket has when it is bound; a umask would affect all threads.
	closed := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) (err error) {
		unusable := c.Control(func(fd uintptr) { err = unix.Fchmod(int(fd), 0) })
		return errors.Join(unusable, err)
	}}
	listener, err := closed.Listen(context.Background(), "unix", path) //nolint:forbidigo // nothing is resolved or waited for
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w", path, err)
	}
	l := listener.(*net.UnixListener) //nolint:errcheck // the type for this network
	l.SetUnlinkOnClose(false)
	id, err := IDOf(path)
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	if err := access.Apply(path, id); err != nil {
		return nil, errors.Join(err, l.Close(), Remove(path, id))
	}
	return l, nil
}

// folderMode is the mode of a folder that is created for sockets. Each socket in
// it has its own mode.
const folderMode = 0o755

// EnsureFolder creates the folder of a socket if it is missing: only that one,
// not its parents, and only if the parent belongs to root or to this user and no
// other user may write to it, who could replace the folder. If it creates none,
// [Listen] reports what is missing.
func EnsureFolder(path string) error {
	folder := filepath.Dir(path)
	if _, err := os.Lstat(folder); !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	info, err := os.Stat(filepath.Dir(folder))
	if err != nil {
		return nil
	}
	st, ok := info.Sys().(*syscall.Stat_t)
	const others = 0o022
	if !ok || !info.IsDir() || int(st.Uid) != 0 && int(st.Uid) != os.Geteuid() || info.Mode().Perm()&others != 0 {
		return fmt.Errorf("listen on %s: %w, and others may write to %s: create it, or choose another path", path, ErrNoDirectory, filepath.Dir(folder))
	}
	err = os.Mkdir(folder, folderMode)
	if errors.Is(err, fs.ErrExist) {
		return nil // another process was faster
	}
	if err == nil {
		err = os.Chmod(folder, folderMode) // whatever the umask
	}
	if err != nil {
		return fmt.Errorf("make the folder of socket %s: %w", path, err)
	}
	return nil
}

// makeWay removes a dead socket from path, or returns why the path can't be used.
func makeWay(path string) error {
	folder := filepath.Dir(path)
	if info, err := os.Stat(folder); errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("listen on %s: %w: create %s or choose another path", path, ErrNoDirectory, folder)
	} else if err != nil {
		return fmt.Errorf("listen on %s: %w", path, err)
	} else if !info.IsDir() {
		return fmt.Errorf("listen on %s: %w: %s is not a folder", path, ErrNoDirectory, folder)
	}
	info, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("listen on %s: %w", path, err)
	}
	if info.Mode()&fs.ModeSocket == 0 {
		return fmt.Errorf("listen on %s: %w: move it away or choose another path", path, ErrNotSocket)
	}
	alive, err := Alive(path)
	if err != nil {
		return fmt.Errorf("listen on %s: %w", path, err)
	}
	if alive {
		return fmt.Errorf("listen on %s: %w: stop it first or choose another path", path, ErrInUse)
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove dead socket %s: %w", path, err)
	}
	return nil
}

// Alive reports whether a server accepts connections on a socket. With an error
// that is unknown; then the socket must count as alive.
func Alive(path string) (bool, error) {
	ctx, cancel := context.WithTimeout(context.Background(), dialTimeout) //nolint:forbidigo // only a time limit: a dial so short is not worth stopping
	defer cancel()
	dialer := net.Dialer{}
	conn, err := dialer.DialContext(ctx, "unix", path)
	switch {
	case err == nil:
		return true, conn.Close()
	case errors.Is(err, syscall.ECONNREFUSED), errors.Is(err, fs.ErrNotExist):
		return false, nil
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, syscall.EAGAIN),
		errors.Is(err, syscall.EPROTOTYPE):
		// Its queue is full, or it is a socket of another type: in use.
		return true, nil
	default:
		return true, fmt.Errorf("check for a listener on %s: %w", path, err)
	}
}

// Remove deletes the socket file at path, but only if the path still leads to the
// socket that id identifies: a successor's socket, or any other file, stays.
func Remove(path string, id ID) error {
	now, err := IDOf(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if now != id {
		return nil
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove socket %s: %w", path, err)
	}
	return nil
}

// ID identifies a socket file by its device and inode, whatever path leads to it.
// While a process listens on the socket or has it open, no other file gets the
// same ID.
type ID struct {
	Device, Inode uint64
}

// String returns the format that [ParseID] reads.
func (id ID) String() string { return fmt.Sprintf("%d:%d", id.Device, id.Inode) }

// ParseID parses the result of [ID.String].
func ParseID(s string) (ID, error) {
	device, inode, _ := strings.Cut(s, ":")
	d, err := strconv.ParseUint(device, 10, 64)
	i, inodeErr := strconv.ParseUint(inode, 10, 64)
	if err = errors.Join(err, inodeErr); err != nil {
		return ID{}, fmt.Errorf("read %q as device:inode of a socket: %w", s, err)
	}
	return ID{Device: d, Inode: i}, nil
}

// IDOf returns the ID of the file at path; for a symlink its own.
func IDOf(path string) (ID, error) {
	return idOf(path, os.Lstat)
}

// Reached returns the ID of the file that a dial of path reaches, through
// symlinks and mounts.
func Reached(path string) (ID, error) {
	return idOf(path, os.Stat)
}

func idOf(path string, stat func(string) (fs.FileInfo, error)) (ID, error) {
	info, err := stat(path)
	if err != nil {
		return ID{}, fmt.Errorf("look at socket %s: %w", path, err)
	}
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return ID{}, fmt.Errorf("look at socket %s: no inode in the answer of stat", path)
	}
	return ID{Device: st.Dev, Inode: st.Ino}, nil
}

// Create is [EnsureFolder] and [Listen]. It also returns the ID of the socket's file, for [Remove].
func Create(path string, access Access) (*net.UnixListener, ID, error) {
	if err := EnsureFolder(path); err != nil {
		return nil, ID{}, err
	}
	l, err := Listen(path, access)
	if err != nil {
		return nil, ID{}, err
	}
	id, err := IDOf(path)
	if err != nil {
		return nil, ID{}, errors.Join(err, l.Close())
	}
	return l, id, nil
}
