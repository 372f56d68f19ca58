package inpod

import (
	"net"

	"github.com/cleave-cri/cleave/proxy/unixsock"
)

// ListenForGateway creates the socket in a pod whose gateway has root's group, but is not root.
func ListenForGateway(path string) (net.Listener, error) {
	l, err := unixsock.Listen(path, unixsock.Access{Mode: 0o660})
	if err != nil {
		return nil, err
	}
	l.SetUnlinkOnClose(true)
	return l, nil
}
