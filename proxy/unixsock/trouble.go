package unixsock

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/prometheus/procfs"

	"github.com/cleave-cri/cleave/internal/lib/process"
)

// Frozen says which process serves a connection and why it can't answer now; it is empty unless
// the kernel reports that the process is stopped or its cgroup is frozen.
func Frozen(conn net.Conn) string {
	unix, ok := conn.(*net.UnixConn)
	if !ok {
		return ""
	}
	peer, err := PeerOf(unix)
	if err != nil {
		return ""
	}
	return frozenProcess(peer.PID)
}

// frozenProcess is Frozen for a process ID, 0 if that is not known.
func frozenProcess(pid int32) string {
	stat, err := process.Read(int(pid), procfs.Proc.Stat)
	if err != nil {
		return ""
	}
	who := fmt.Sprintf("%s (process %d)", stat.Comm, pid)
	if stat.State == "T" || stat.State == "t" {
		return fmt.Sprintf("%s is frozen, stopped by a signal or a debugger: `kill -CONT %d` lets it go on", who, pid)
	}
	groups, err := process.Read(int(pid), procfs.Proc.Cgroups)
	if err != nil {
		return ""
	}
	for _, g := range groups {
		if g.HierarchyID == 0 { // cgroup v2
			group := filepath.Join("/sys/fs/cgroup", g.Path)
			events, err := os.ReadFile(filepath.Join(group, "cgroup.events"))
			if err == nil && strings.Contains(string(events), "frozen 1") {
				return fmt.Sprintf("%s is frozen with its cgroup %s: a 0 in cgroup.freeze there, or above, lets it go on", who, group)
			}
		}
	}
	return ""
}

// Watched returns a dial function that remembers which process serves its last connection, and
// one that says whether that process is frozen, as [Frozen] does, without another connection: a
// frozen process accepts none, and the kernel keeps only so many for it.
func Watched(dial func(context.Context) (net.Conn, error)) (watched func(context.Context) (net.Conn, error), frozen func() string) {
	var pid atomic.Int32
	watched = func(ctx context.Context) (net.Conn, error) {
		conn, err := dial(ctx)
		if unix, ok := conn.(*net.UnixConn); ok && err == nil {
			if peer, err := PeerOf(unix); err == nil {
				pid.Store(peer.PID)
			}
		}
		return conn, err
	}
	return watched, func() string { return frozenProcess(pid.Load()) }
}

// Shortage adds to an error from a lack of file descriptors whose lack it is: "too many open
// files" leaves that open, and is taken for the other side's. Other errors stay as they are.
func Shortage(err error) error {
	switch {
	case errors.Is(err, syscall.EMFILE):
		return fmt.Errorf("%w: cleave itself has no file descriptor left: raise LimitNOFILE of its service", err)
	case errors.Is(err, syscall.ENFILE):
		return fmt.Errorf("%w: this node has no file descriptor left: raise fs.file-max", err)
	}
	return err
}

// Accepting is a listener whose errors say whose lack of file descriptors they are about, as
// [Shortage] does. Each such error is also told, unless told is nil: grpc servers try again and
// say nothing.
func Accepting(l net.Listener, told func(error)) net.Listener { return accepting{l, told} }

type accepting struct {
	net.Listener
	told func(error)
}

// Accept implements [net.Listener].
func (a accepting) Accept() (net.Conn, error) {
	conn, err := a.Listener.Accept()
	var lack *net.OpError
	if !errors.Is(err, syscall.EMFILE) && !errors.Is(err, syscall.ENFILE) || !errors.As(err, &lack) {
		return conn, err
	}
	if a.told != nil {
		a.told(shortage{lack})
	}
	return nil, shortage{lack}
}

// shortage is temporary, as the error that it explains: servers try again after such errors only.
type shortage struct{ *net.OpError }

func (s shortage) Error() string { return Shortage(s.OpError).Error() }
