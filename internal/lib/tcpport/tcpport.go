// Package tcpport reserves TCP ports for programs that can't be handed a listener, such as etcd and
// the kubelet. It is for the lab and for tests.
package tcpport

import (
	"errors"
	"fmt"
	"os"
	"syscall"
)

// Reserve returns n ports that the kernel gives to no other listener or connection until this
// process ends. A server that sets SO_REUSEADDR, as Go's do, can listen on one by its number, also
// after a restart. While none listens, connections are refused.
func Reserve(n int) ([]int, error) {
	ports := make([]int, n)
	for i := range ports {
		fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
		if err != nil {
			return nil, fmt.Errorf("reserve a port: %w", os.NewSyscallError("socket", err))
		}
		if ports[i], err = bind(fd); err != nil {
			return nil, fmt.Errorf("reserve a port: %w", errors.Join(err, syscall.Close(fd)))
		}
	}
	return ports, nil
}

// bind binds a socket to a free port of all addresses. It never listens, so it shares the port with
// a socket that does (socket(7), SO_REUSEADDR).
func bind(fd int) (port int, _ error) {
	if err := syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1); err != nil {
		return 0, os.NewSyscallError("setsockopt", err)
	}
	if err := syscall.Bind(fd, &syscall.SockaddrInet4{}); err != nil {
		return 0, os.NewSyscallError("bind", err)
	}
	name, err := syscall.Getsockname(fd)
	if err != nil {
		return 0, os.NewSyscallError("getsockname", err)
	}
	address, ok := name.(*syscall.SockaddrInet4)
	if !ok {
		return 0, fmt.Errorf("the socket's address is a %T", name)
	}
	return address.Port, nil
}
