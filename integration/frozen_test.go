package integration

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/proxy/proxytest"
)

// TestAFrozenRuntime: callers and the status learn that containerd is frozen, and how it goes on.
// When it does, new containers are measured within seconds.
func TestAFrozenRuntime(t *testing.T) {
	t.Parallel()
	need.Long(t)
	n := startNode(t, node.Options{Configure: func(c *config.Config, _ map[string]*disk.Disk) { c.Measure = config.Default().Measure }})
	ctx := bounded(t)
	through := testnode.Dial(t, n.Cleave.Endpoint())
	startWriter(ctx, t, n, through, "first", "sleep 1000")
	if _, err := n.Cleave.WaitMeasured(ctx); err != nil {
		t.Fatal(err)
	}
	pid := n.Runtime.PID()
	t.Cleanup(func() { _ = syscall.Kill(pid, syscall.SIGCONT) }) //nolint:errcheck // it may have ended
	if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	const frozen = "is frozen, stopped by a signal"
	if got := proxytest.Do(ctx, rawDial(t, n.Cleave), version); got.Code != codes.Unavailable || !strings.Contains(got.Message, frozen) || !strings.Contains(got.Message, n.Runtime.Socket()) {
		t.Errorf("a caller gets %v %s", got.Code, got.Message)
	}
	eventually(ctx, t, "the status", func() (string, bool) {
		s, err := n.Cleave.Status(ctx)
		return s.Runtime.Error + "; " + s.Problem, err == nil && strings.Contains(s.Runtime.Error, frozen) && strings.Contains(s.Problem, frozen)
	})
	if err := syscall.Kill(pid, syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	id := startWriter(ctx, t, n, through, "second", "sleep 1000")
	began := time.Now()
	eventually(ctx, t, "the figure of a new container", func() (string, bool) {
		u, err := n.Cleave.Usage(ctx)
		layer := partsOf(u, "container", id, "layer")
		return "not there", err == nil && len(layer) == 1 && layer[0].Figure != nil
	})
	// With the default share of a core, cleave used to rest for 100 s after a question that took 5
	// s.
	if took := time.Since(began); took > 30*time.Second {
		t.Errorf("a new container was measured after %s", took)
	}
}
