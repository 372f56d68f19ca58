// Package namespaces gives programs of a lab run their own network and System V IPC: loopback,
// ports, interfaces, packet filter, shared memory. Nothing of it is shared with the machine or with
// another run, and all of it disappears with them.
//
// For integration tests and the lab. It needs root, and nsenter in PATH.
package namespaces

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// Namespaces are a network and an IPC namespace. They exist as long as they are bound to files,
// whether or not a process is in them.
type Namespaces struct {
	dir string

	mu        sync.Mutex
	forwards  []net.Listener        // guarded by mu
	open      map[net.Conn]struct{} // guarded by mu; nil after Close
	following sync.WaitGroup        // the goroutines that forward connections
}

// New makes both namespaces, with the loopback up and no other interface, and binds it to files in
// dir, which must not exist. In a run's folder it is cleaned with the run.
func New(dir string) (_ *Namespaces, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("make namespaces: %w", err)
		}
	}()
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	n := &Namespaces{dir: dir, open: map[net.Conn]struct{}{}}
	for _, path := range []string{n.net(), n.ipc()} {
		if err := os.WriteFile(path, nil, 0o600); err != nil {
			return nil, err
		}
	}
	err = onThread(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET | unix.CLONE_NEWIPC); err != nil {
			return os.NewSyscallError("unshare", err)
		}
		if err := loopbackUp(); err != nil {
			return err
		}
		// Above the kernel's default range, so that no socket here gets a port that Forward will need.
		if err := os.WriteFile("/proc/sys/net/ipv4/ip_local_port_range", []byte("61000 65535"), 0o600); err != nil {
			return err
		}
		if err := unix.Mount("/proc/thread-self/ns/net", n.net(), "", unix.MS_BIND, ""); err != nil {
			return &os.PathError{Op: "mount", Path: n.net(), Err: err}
		}
		if err := unix.Mount("/proc/thread-self/ns/ipc", n.ipc(), "", unix.MS_BIND, ""); err != nil {
			return errors.Join(&os.PathError{Op: "mount", Path: n.ipc(), Err: err}, unmount(n.net()))
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return n, nil
}

func (n *Namespaces) net() string { return filepath.Join(n.dir, "net") }
func (n *Namespaces) ipc() string { return filepath.Join(n.dir, "ipc") }

// Args are the arguments that run a program in the namespaces: the first one is the program to
// start, which then becomes the given program.
func (n *Namespaces) Args(program string, args ...string) []string {
	return append([]string{"nsenter", "--net=" + n.net(), "--ipc=" + n.ipc(), program}, args...)
}

// Wrap writes a script with the program's name into dir that runs the program in the namespaces.
func (n *Namespaces) Wrap(dir, program string) (string, error) {
	args := n.Args(program)
	nsenter, err := exec.LookPath(args[0])
	if err != nil {
		return "", fmt.Errorf("wrap %s: %w", program, err)
	}
	args[0] = nsenter
	script := filepath.Join(dir, filepath.Base(program))
	text := "#!/bin/sh\nexec '" + strings.Join(args, "' '") + "' \"$@\"\n"
	if err := os.WriteFile(script, []byte(text), 0o700); err != nil {
		return "", fmt.Errorf("wrap %s: %w", program, err)
	}
	return script, nil
}

// Forward makes a TCP address of the machine reachable under the same address in the namespaces,
// until Close.
func (n *Namespaces) Forward(address string) error {
	var listener net.Listener
	err := onThread(func() error {
		if err := n.enter(); err != nil {
			return err
		}
		var err error
		listener, err = net.Listen("tcp", address)
		return err
	})
	if err != nil {
		return fmt.Errorf("forward %s into the network namespace: %w", address, err)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.forwards = append(n.forwards, listener)
	n.following.Go(func() {
		for {
			inside, err := listener.Accept()
			if err != nil {
				return // closed
			}
			n.following.Go(func() { n.forwardConn(inside, address) })
		}
	})
	return nil
}

// forwardConn connects a connection from inside to the address outside.
func (n *Namespaces) forwardConn(inside net.Conn, address string) {
	defer n.forget(inside)
	if !n.remember(inside) {
		return
	}
	outside, err := net.Dial("tcp", address)
	if err != nil {
		return // the caller sees its connection closed
	}
	defer n.forget(outside)
	if !n.remember(outside) {
		return
	}
	var back sync.WaitGroup
	back.Go(func() { copyStream(inside, outside) })
	copyStream(outside, inside)
	back.Wait()
}

// copyStream copies one direction and passes on its end.
func copyStream(to, from net.Conn) {
	_, _ = io.Copy(to, from) //nolint:errcheck // the two ends deal with errors of their connection
	if half, ok := to.(interface{ CloseWrite() error }); ok {
		_ = half.CloseWrite() //nolint:errcheck // as above
	}
}

// remember registers a connection for Close. It returns false after Close.
func (n *Namespaces) remember(c net.Conn) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.open == nil {
		return false
	}
	n.open[c] = struct{}{}
	return true
}

// forget closes a connection. It does so under the lock, so that Close never finds it closed.
func (n *Namespaces) forget(c net.Conn) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.open, c)
	_ = c.Close() //nolint:errcheck // both ends have finished
}

// Close ends the forwarding and releases the namespaces: they disappear with the last process in
// them.
func (n *Namespaces) Close() error {
	var errs []error
	n.mu.Lock()
	for _, l := range n.forwards {
		errs = append(errs, l.Close())
	}
	for c := range n.open {
		errs = append(errs, c.Close())
	}
	n.forwards, n.open = nil, nil
	n.mu.Unlock()
	n.following.Wait()
	for _, path := range []string{n.net(), n.ipc()} {
		errs = append(errs, unmount(path), os.Remove(path))
	}
	return errors.Join(append(errs, os.Remove(n.dir))...)
}

func unmount(path string) error {
	if err := unix.Unmount(path, unix.UMOUNT_NOFOLLOW); err != nil {
		return &os.PathError{Op: "unmount", Path: path, Err: err}
	}
	return nil
}

// enter moves the calling thread into the network namespace.
func (n *Namespaces) enter() (err error) {
	file, err := os.Open(n.net())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	return os.NewSyscallError("setns", unix.Setns(int(file.Fd()), unix.CLONE_NEWNET))
}

// onThread runs do on a new thread that ends afterwards, so that no other goroutine ever runs in
// the wrong namespace.
func onThread(do func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked: the runtime ends the thread with the goroutine
		done <- do()
	}()
	return <-done
}

// loopbackUp brings up the loopback of the calling thread's namespace (netdevice(7)).
func loopbackUp() (err error) {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return os.NewSyscallError("socket", err)
	}
	defer func() { err = errors.Join(err, os.NewSyscallError("close", unix.Close(fd))) }()
	request, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	request.SetUint16(syscall.IFF_UP | syscall.IFF_RUNNING)
	return os.NewSyscallError("ioctl SIOCSIFFLAGS", unix.IoctlIfreq(fd, unix.SIOCSIFFLAGS, request))
}
