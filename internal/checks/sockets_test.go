package checks

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/doctor"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/proxy/unixsock"
)

// TestAnotherProgramOnOurSocket: a socket that accepts connections does not show that cleave answers.
func TestAnotherProgramOnOurSocket(t *testing.T) {
	t.Parallel()
	socket := filepath.Join(t.TempDir(), "s")
	if r := checkOwnSocket(socket, "").Run(t.Context()); !strings.Contains(r.Reason, "cleave is not running") {
		t.Errorf("without a socket doctor says %+v", r)
	}
	listener, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	r := checkOwnSocket(socket, "").Run(t.Context())
	if r.Level != doctor.Warn || !strings.Contains(r.Reason, "belongs to "+filepath.Base(os.Args[0])) {
		t.Errorf("with this program on the socket doctor says %+v", r)
	}
	if err := listener.Close(); err != nil {
		t.Fatal(err)
	}
}

// TestPlaceIsTold: status and doctor list the callers that reach the runtime without
// cleave, and the remedy.
func TestPlaceIsTold(t *testing.T) {
	t.Parallel()
	const socket = "/run/k3s/containerd/containerd.sock"
	for _, tc := range []struct {
		name   string
		status view.PlaceStatus
		level  doctor.Level
		// said is in both.
		said string
	}{
		{"taken", view.PlaceStatus{Socket: socket, Taken: true}, doctor.Pass, socket},
		{"no runtime", view.PlaceStatus{Socket: socket}, doctor.Warn, socket},
		{"a problem", view.PlaceStatus{Socket: socket, Problem: "read-only file system"}, doctor.Fail, "bypass cleave: read-only file system"},
		{"a kubelet was quicker", view.PlaceStatus{Socket: socket, Taken: true, Past: []unixsock.Caller{{PID: 7, Name: "k3s-server"}}},
			doctor.Warn, "bypass cleave: k3s-server (pid 7)"},
		{"a kernel that does not say", view.PlaceStatus{Socket: socket, Taken: true, PastUnknown: "protocol not supported"}, doctor.Warn, "bypass cleave: protocol not supported"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			r := judgePlace(tc.status)
			if r.Level != tc.level || !strings.Contains(r.Reason, tc.said) {
				t.Errorf("doctor says %v, want %v with %q", r, tc.level, tc.said)
			}
			var text strings.Builder
			tc.status.Write(termtext.NewWriter(&text))
			if !strings.Contains(text.String(), tc.said) {
				t.Errorf("status says %q, want %q in it", text.String(), tc.said)
			}
		})
	}
}
