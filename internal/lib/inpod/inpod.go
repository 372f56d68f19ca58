// Package inpod gives a process in a pod the view that a process of the node has: its namespaces and its root. The pod
// needs hostPID, the node's root as a volume, and the capabilities SYS_ADMIN, SYS_PTRACE and SYS_CHROOT.
package inpod

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cleave-cri/cleave/internal/lib/kernelcache"
)

// Join starts this program again in the network, UTS and cgroup namespaces of process 1. It returns only if it is in them
// already, or with an error. The kubelet and the API server may listen on the node's loopback, the host name is the node's
// name, and the paths of cgroups say which pod a process belongs to.
func Join() error {
	var foreign []string
	for _, kind := range []string{"net", "uts", "cgroup"} {
		own, errOwn := os.Readlink("/proc/self/ns/" + kind)
		nodes, errNodes := os.Readlink("/proc/1/ns/" + kind)
		if err := errors.Join(errOwn, errNodes); err != nil {
			return fmt.Errorf("find the node's namespaces: %w; the pod needs hostPID and SYS_PTRACE", err)
		}
		if own != nodes {
			foreign = append(foreign, "/proc/1/ns/"+kind)
		}
	}
	if len(foreign) == 0 {
		return nil
	}
	failed := make(chan error)
	go func() { failed <- execIn(foreign) }()
	return fmt.Errorf("join the node's namespaces: %w; the pod needs SYS_ADMIN", <-failed)
}

// execIn moves one thread, since setns(2) can't move all, and has it replace the process. After an error the thread ends
// with its goroutine.
func execIn(namespaces []string) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	runtime.LockOSThread()
	for _, path := range namespaces {
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		if err := errors.Join(unix.Setns(int(f.Fd()), 0), f.Close()); err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
	}
	// As TimerSlackNSec in cleave's unit: Go's monitor thread then wakes less often. All threads of the new program inherit it.
	_ = unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(time.Millisecond), 0, 0, 0) //nolint:errcheck // it only saves time
	return unix.Exec(program, os.Args, os.Environ())
}

// Container is the root of the container, for a process that has left it and for its children.
type Container string

// Path leads to a file of the container.
func (c Container) Path(file string) string { return filepath.Join(string(c), file) }

// Chroot changes the root to the node's, which is mounted at host. readOnly applies to the disks that are mounted
// below it too, which Kubernetes can't do for a volume that follows the node's mounts.
func Chroot(host string, readOnly bool) (Container, error) {
	root, err := unix.Open("/", unix.O_PATH|unix.O_CLOEXEC, 0) // open for the life of the process
	if err != nil {
		return "", fmt.Errorf("open the container's root: %w", err)
	}
	if readOnly {
		// Only a precaution, and missing before Linux 5.12.
		_ = unix.MountSetattr(unix.AT_FDCWD, host, unix.AT_RECURSIVE, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY}) //nolint:errcheck // see above
		// The process trims its caches through its cgroup.
		_ = unix.MountSetattr(unix.AT_FDCWD, host+kernelcache.Mount, unix.AT_RECURSIVE, &unix.MountAttr{Attr_clr: unix.MOUNT_ATTR_RDONLY}) //nolint:errcheck // its limit remains
	}
	if err := unix.Chroot(host); err != nil {
		return "", fmt.Errorf("change the root to %s: %w; this command is for cleave's own pods", host, err)
	}
	return Container(fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), root)), os.Chdir("/")
}
