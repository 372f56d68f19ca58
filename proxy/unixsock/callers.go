package unixsock

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// Caller is a process that is connected to a socket.
type Caller struct {
	PID int `json:"pid"`
	// Name is its process name (proc_pid_comm(5)).
	Name string `json:"name"`
}

// The constants of sock_diag(7) for requests about unix sockets and their answers
// (linux/unix_diag.h).
const (
	diagFamily      = 20 // SOCK_DIAG_BY_FAMILY
	diagShowFile    = 2  // UDIAG_SHOW_VFS
	diagShowPeer    = 4  // UDIAG_SHOW_PEER
	diagFile        = 1  // UNIX_DIAG_VFS: inode and device of the file that it is bound to
	diagPeer        = 2  // UNIX_DIAG_PEER: the other end's inode
	diagEstablished = 1 << 1
	diagHead        = 16 // bytes of struct unix_diag_msg
)

// Callers lists the other processes that are connected to the server on a socket file,
// through any path, ordered by PID. They must be in this process's network namespace.
// Processes that have ended meanwhile are left out.
func Callers(path string) ([]Caller, error) {
	id, err := IDOf(path)
	if err != nil {
		return nil, err
	}
	ends, err := connectedTo(id)
	if err != nil {
		return nil, fmt.Errorf("ask who is connected to %s: %w", path, err)
	}
	// All processes are searched only if there are connections from others than this
	// one.
	for _, link := range openSockets("/proc/self") {
		delete(ends, link)
	}
	if len(ends) == 0 {
		return nil, nil
	}
	return owners("/proc", ends)
}

// connectedTo asks the kernel for the peers of the connections to the server on a
// socket file. An accepted socket is bound to the file of the listening one.
func connectedTo(id ID) (map[string]bool, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd) //nolint:errcheck // nothing is lost with it
	question := make([]byte, unix.SizeofNlMsghdr+24)
	order := binary.NativeEndian
	order.PutUint32(question[0:], uint32(len(question)))
	order.PutUint16(question[4:], diagFamily)
	order.PutUint16(question[6:], unix.NLM_F_REQUEST|unix.NLM_F_DUMP)
	body := question[unix.SizeofNlMsghdr:]
	body[0] = unix.AF_UNIX
	order.PutUint32(body[4:], diagEstablished)
	order.PutUint32(body[12:], diagShowFile|diagShowPeer)
	if err := unix.Sendto(fd, question, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}); err != nil {
		return nil, err
	}
	out := map[string]bool{}
	buf := make([]byte, 64<<10)
	for {
		n, _, err := unix.Recvfrom(fd, buf, 0)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return nil, err
		}
		messages, err := syscall.ParseNetlinkMessage(buf[:n])
		if err != nil {
			return nil, err
		}
		for _, m := range messages {
			switch m.Header.Type {
			case unix.NLMSG_DONE:
				return out, nil
			case unix.NLMSG_ERROR:
				if len(m.Data) >= 4 {
					return nil, unix.Errno(-int32(order.Uint32(m.Data))) // an error's number, negated
				}
				return nil, errors.New("the kernel does not say")
			}
			if file, peer := diagOf(m.Data); file == diagID(id) && peer != 0 {
				out["socket:["+strconv.FormatUint(uint64(peer), 10)+"]"] = true
			}
		}
	}
}

// fileID identifies a file as the kernel does here: 32 bits of the inode, and the
// device in the kernel's format, major number << 20 | minor number.
type fileID struct{ inode, device uint32 }

func diagID(id ID) fileID {
	return fileID{inode: uint32(id.Inode), device: unix.Major(id.Device)<<20 | unix.Minor(id.Device)} // the kernel leaves the rest out too
}

// diagOf reads the attributes of one socket.
func diagOf(data []byte) (file fileID, peer uint32) {
	order := binary.NativeEndian
	for at := diagHead; at+4 <= len(data); {
		size := int(order.Uint16(data[at:]))
		if size < 4 || at+size > len(data) {
			break
		}
		value := data[at+4 : at+size]
		switch kind := order.Uint16(data[at+2:]); {
		case kind == diagFile && len(value) >= 8:
			file = fileID{inode: order.Uint32(value), device: order.Uint32(value[4:])}
		case kind == diagPeer && len(value) >= 4:
			peer = order.Uint32(value)
		}
		at += (size + 3) &^ 3
	}
	return file, peer
}

// owners finds the processes that have any of these sockets open, by the links in
// their fd folders.
func owners(proc string, sockets map[string]bool) ([]Caller, error) {
	entries, err := os.ReadDir(proc)
	if err != nil {
		return nil, err
	}
	var out []Caller
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil {
			continue
		}
		folder := filepath.Join(proc, e.Name())
		if !slices.ContainsFunc(openSockets(folder), func(link string) bool { return sockets[link] }) {
			continue
		}
		if name, err := os.ReadFile(filepath.Join(folder, "comm")); err == nil {
			out = append(out, Caller{PID: pid, Name: strings.TrimSpace(string(name))})
		}
	}
	slices.SortFunc(out, func(a, b Caller) int { return a.PID - b.PID })
	return out, nil
}

// openSockets are the sockets that a process has open, as its links name them; none
// if it has ended.
func openSockets(folder string) []string {
	descriptors, err := os.ReadDir(filepath.Join(folder, "fd"))
	if err != nil {
		return nil
	}
	var out []string
	for _, d := range descriptors {
		if link, err := os.Readlink(filepath.Join(folder, "fd", d.Name())); err == nil && strings.HasPrefix(link, "socket:") {
			out = append(out, link)
		}
	}
	return out
}
