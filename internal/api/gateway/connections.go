package gateway

import (
	"net"
	"net/http"
	"slices"
	"sync"
)

// mostConnections bounds the memory that callers can take.
const mostConnections = 64

// connections are the open ones of a server, the oldest first.
type connections struct {
	mu   sync.Mutex
	open []net.Conn // guarded by mu
}

// track is a server's ConnState. Above the limit it closes the oldest connection of the address that has most, so that no
// caller can keep others out, such as the kubelet's probe.
func (c *connections) track(conn net.Conn, state http.ConnState) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch state {
	case http.StateActive, http.StateIdle:
		return
	case http.StateNew:
		if c.open = append(c.open, conn); len(c.open) <= mostConnections {
			return
		}
		counts := map[string]int{}
		for _, o := range c.open {
			counts[hostOf(o)]++
		}
		conn = slices.MaxFunc(c.open, func(a, b net.Conn) int { return counts[hostOf(a)] - counts[hostOf(b)] })
		_ = conn.Close() //nolint:errcheck // it is dropped
	case http.StateClosed, http.StateHijacked:
	}
	c.open = slices.DeleteFunc(c.open, func(o net.Conn) bool { return o == conn })
}

func hostOf(conn net.Conn) string {
	host, _, _ := net.SplitHostPort(conn.RemoteAddr().String()) //nolint:errcheck // then all count as one
	return host
}
