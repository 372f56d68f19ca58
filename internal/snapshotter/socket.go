package snapshotter

import (
	"net"

	"github.com/cleave-cri/cleave/proxy/unixsock"
	"github.com/cleave-cri/cleave/systemd/activation"
)

// socket is a listener and its file.
type socket struct {
	*net.UnixListener
	path string
	// id is nil if the file belongs to the service manager.
	id *unixsock.ID
}

// remove deletes the file if this process created it and it still belongs to
// this socket.
func (s socket) remove() error {
	if s.id == nil {
		return nil
	}
	return unixsock.Remove(s.path, *s.id)
}

// takeOrListen returns the socket of a path that the service manager offers, or
// creates one. With the manager's, containerd's calls wait while the
// snapshotter restarts, instead of failing.
func takeOrListen(offered activation.Sockets, path string) (socket, error) {
	if l := offered.Take(path); l != nil {
		return socket{UnixListener: l, path: path}, nil
	}
	l, id, err := unixsock.Create(path, unixsock.RootOnly)
	if err != nil {
		return socket{}, err
	}
	return socket{UnixListener: l, path: path, id: &id}, nil
}
