package namespaces

import (
	"context"
	"fmt"
	"net"
	"net/netip"
)

// NetFile is the file that the network namespace is bound to, for programs that enter it by
// themselves.
func (n *Namespaces) NetFile() string { return n.net() }

// DialContext connects to an IP address and port as a program in the namespaces would.
func (n *Namespaces) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	// A name would be looked up, and dialled, by other threads: outside of the namespace.
	if _, err := netip.ParseAddrPort(address); err != nil {
		return nil, fmt.Errorf("dial in the network namespace: %w", err)
	}
	var conn net.Conn
	err := onThread(func() (err error) {
		if err := n.enter(); err != nil {
			return err
		}
		conn, err = new(net.Dialer).DialContext(ctx, network, address)
		return err
	})
	return conn, err
}
