package integration

import (
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"

	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/proxy/proxytest"
	"github.com/cleave-cri/cleave/proxy/unixsock"
)

// TestALackOfDescriptorsIsCleavesOwn: a cleave that can open nothing more says so, and not that the
// runtime has too many files open. Calls are answered again as soon as it can.
func TestALackOfDescriptorsIsCleavesOwn(t *testing.T) {
	t.Parallel()
	need.Root(t)
	run := need.Lab(t)
	ctx := bounded(t)
	socket := filepath.Join(run.Dir(), "echo.sock")
	c := startAlone(t, run, socket)
	before := rawDial(t, c)
	if got := proxytest.Do(ctx, before, version); got.Code != codes.Unavailable {
		t.Fatalf("without a runtime: %v %s", got.Code, got.Message)
	}
	s := testnode.Status(ctx, t, c)
	var limit unix.Rlimit
	if err := unix.Prlimit(s.PID, unix.RLIMIT_NOFILE, nil, &limit); err != nil {
		t.Fatal(err)
	}
	if err := unix.Prlimit(s.PID, unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: 1, Max: limit.Max}, nil); err != nil {
		t.Fatal(err)
	}
	runtimeComes(t, socket, unixsock.RootOnly)
	const own = "cleave itself has no file descriptor left"
	eventually(ctx, t, "the message of a call", func() (string, bool) {
		got := proxytest.Do(ctx, before, version)
		return got.Message, got.Code == codes.Unavailable && strings.Contains(got.Message, own)
	})
	answered := make(chan proxytest.Outcome, 1)
	later := rawDial(t, c)
	go func() { answered <- proxytest.Do(ctx, later, version) }()
	eventually(ctx, t, "the log", func() (string, bool) {
		log := c.LogTail(20)
		return log, strings.Contains(log, "a connection can't be accepted now") && strings.Contains(log, own)
	})
	if err := unix.Prlimit(s.PID, unix.RLIMIT_NOFILE, &limit, nil); err != nil {
		t.Fatal(err)
	}
	if got := <-answered; got.Code != codes.OK {
		t.Errorf("a connection that had to wait: %v %s", got.Code, got.Message)
	}
	eventually(ctx, t, "the old connection", func() (string, bool) {
		got := proxytest.Do(ctx, before, version)
		return got.Message, got.Code == codes.OK
	})
}
