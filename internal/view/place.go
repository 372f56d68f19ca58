package view

import (
	"fmt"
	"strings"

	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/proxy/unixsock"
)

// PlaceStatus is about taking the place of a runtime that can't be configured to listen
// elsewhere.
type PlaceStatus struct {
	// Socket is the path that callers use for the runtime.
	Socket string `json:"socket"`
	// Taken says that new callers reach cleave there. They don't while the runtime
	// is down.
	Taken bool `json:"taken"`
	// Problem says why they don't although it runs, empty if nothing is wrong.
	Problem string `json:"problem,omitempty"`
	// Past are processes that are connected directly to the runtime: they
	// connected before cleave took the place.
	Past []unixsock.Caller `json:"past,omitempty"`
	// PastUnknown says why these can't be listed, empty if they can.
	PastUnknown string `json:"pastUnknown,omitempty"`
}

// RestartCallers is the remedy for callers that are connected directly.
const RestartCallers = "restart them (`systemctl status PID` names the service; for the kubelet of k3s that is k3s)"

// Callers names the callers that are connected past cleave; empty if there are none.
func (s PlaceStatus) Callers() string {
	var names []string
	for _, c := range s.Past {
		names = append(names, fmt.Sprintf("%s (pid %d)", c.Name, c.PID))
	}
	return strings.Join(names, ", ")
}

func (s PlaceStatus) Write(out *termtext.Writer) {
	switch {
	case s.Problem != "":
	case s.Taken:
		out.Printf("  serves the runtime's socket %s\n", s.Socket)
	default:
		out.Printf("  waits for the runtime to make its socket %s\n", s.Socket)
	}
	for _, fault := range s.faults() {
		out.Printf("  ! %s\n", fault)
	}
}

func (s PlaceStatus) faults() (out []string) {
	if s.Problem != "" {
		out = append(out, fmt.Sprintf("new clients of %s bypass cleave: %s", s.Socket, s.Problem))
	}
	if past := s.Callers(); past != "" {
		out = append(out, "clients that bypass cleave: "+past+"; "+RestartCallers)
	}
	if s.PastUnknown != "" {
		out = append(out, "can't list the clients that bypass cleave: "+s.PastUnknown)
	}
	return out
}
