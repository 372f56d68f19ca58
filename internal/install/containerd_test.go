package install

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestCommandOf reads what systemctl 252 shows of a unit's ExecStart.
func TestCommandOf(t *testing.T) {
	t.Parallel()
	program, args := commandOf("{ path=/usr/bin/containerd ; argv[]=/usr/bin/containerd --config /etc/own.toml ; ignore_errors=no ; start_time=[n/a] ; stop_time=[n/a] ; pid=0 ; code=(null) ; status=0/0 }")
	if diff := cmp.Diff([]string{"/usr/bin/containerd", "--config", "/etc/own.toml"}, args); diff != "" || program != "/usr/bin/containerd" {
		t.Errorf("program %q, arguments (-want +got):\n%s", program, diff)
	}
	if program, args := commandOf(""); program != "" || args != nil {
		t.Errorf("of a unit that is not there: %q %q", program, args)
	}
}
