package tcpport

import (
	"fmt"
	"net"
	"slices"
	"testing"
)

// Without the reservation, dozens of the 5 000 listeners would get one of the ports.
func TestReserve(t *testing.T) {
	t.Parallel()
	listen := func(port int) string {
		l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", fmt.Sprint("127.0.0.1:", port))
		if err != nil {
			t.Fatal(err)
		}
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
		return l.Addr().String()
	}
	ports, err := Reserve(100)
	if err != nil {
		t.Fatal(err)
	}
	var reserved []string
	for _, port := range slices.Concat(ports, ports) { // each server is restarted
		reserved = append(reserved, listen(port))
	}
	for range 5000 {
		if got := listen(0); slices.Contains(reserved, got) {
			t.Fatalf("another listener got %s", got)
		}
	}
}
