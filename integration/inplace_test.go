package integration

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/pod"
	"github.com/cleave-cri/cleave/proxy/unixsock/inplace"
)

// inPlace is a node whose containerd can't be configured to listen elsewhere, and a cleave that
// takes the place of its socket, with cleave's own socket held as systemd does.
func inPlace(t *testing.T) (context.Context, *testnode.Node, *node.Cleave) {
	t.Helper()
	n := startNode(t, node.Options{})
	ctx := bounded(t)
	if err := n.Cleave.Stop(ctx); err != nil {
		t.Fatal(err)
	}
	c, err := n.Another(cleave.Path(t), "inplace", func(c *config.Config) {
		c.Runtime.Endpoint, c.Reclaim.Enabled = config.Endpoint(inplace.Behind(n.Runtime.Socket())), true
	})
	if err != nil {
		t.Fatal(err)
	}
	c.InPlaceOf(n.Runtime.Socket())
	if err := c.Hold(); err != nil {
		t.Fatal(err)
	}
	stopAtEnd(t, c)
	return ctx, n, c
}

// taken waits until callers of containerd's socket reach cleave.
func taken(ctx context.Context, t *testing.T, c *node.Cleave) {
	t.Helper()
	eventually(ctx, t, "containerd's place", func() (string, bool) {
		s, err := c.Status(ctx)
		if err != nil || s.InPlaceOf == nil {
			return fmt.Sprint(s.InPlaceOf, err), false
		}
		return fmt.Sprintf("%+v", *s.InPlaceOf), s.InPlaceOf.Taken
	})
}

// runPod runs a pod through containerd's socket, like a kubelet that has just started.
func runPod(ctx context.Context, t *testing.T, n *testnode.Node, name string) {
	t.Helper()
	client, err := pod.Dial(n.Runtime.Endpoint())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close() //nolint:errcheck // all calls were answered
	p, err := client.Run(ctx, n.PodSpec(name))
	if err != nil {
		t.Fatalf("a pod: %v", err)
	}
	if err := p.Remove(ctx); err != nil {
		t.Fatal(err)
	}
}

// TestInPlaceOverRestarts: containerd is stopped or killed and started 20 times under 8 callers.
// cleave takes its place again each time, calls fail with Unavailable only while containerd is
// away, and connections from before cleave's start are answered and reported.
func TestInPlaceOverRestarts(t *testing.T) {
	t.Parallel()
	ctx, n, c := inPlace(t)
	early := testnode.Dial(t, n.Runtime.Endpoint())
	ask := func(c *pod.Client) error {
		_, err := c.Runtime.Version(ctx, &runtimeapi.VersionRequest{})
		return err
	}
	if err := ask(early); err != nil {
		t.Fatal(err)
	}
	if err := c.Start(ctx); err != nil {
		t.Fatal(err)
	}
	taken(ctx, t, c)
	s := testnode.Status(ctx, t, c)
	if past := s.InPlaceOf.Past; len(past) != 1 || past[0].PID != os.Getpid() {
		t.Errorf("connected past cleave: %v, want this process", past)
	}
	if err := ask(early); err != nil {
		t.Errorf("an old connection: %v", err)
	}

	// Results while containerd runs count only after each caller has reconnected.
	var steady atomic.Int64 // the round, 0 while containerd is away
	steady.Store(1)
	var answered [8]atomic.Int64
	callers, stop := context.WithCancel(ctx)
	var all sync.WaitGroup
	for i := range answered {
		client := testnode.Dial(t, n.Runtime.Endpoint())
		all.Go(func() {
			pace := time.NewTicker(10 * time.Millisecond)
			defer pace.Stop()
			for ; callers.Err() == nil; <-pace.C {
				before := steady.Load()
				_, err := client.Runtime.Version(callers, &runtimeapi.VersionRequest{})
				switch {
				case callers.Err() != nil:
				case err == nil:
					answered[i].Add(1)
				case status.Code(err) != codes.Unavailable:
					t.Errorf("a call: %v", err)
				case before != 0 && before == steady.Load():
					t.Errorf("a call while containerd ran: %v", err)
				}
			}
		})
	}
	const restarts = 20
	quicker := 0
	for i := range restarts {
		steady.Store(0)
		var err error
		if i%2 == 0 {
			err = n.Runtime.Stop(ctx)
		} else {
			err = n.Runtime.Kill()
		}
		if err == nil {
			err = n.Runtime.Start(ctx)
		}
		if err != nil {
			t.Fatal(err)
		}
		taken(ctx, t, c)
		callOK(ctx, t, n.Runtime.Socket())
		for i := range answered {
			before := answered[i].Load()
			eventually(ctx, t, "a caller's answers", func() (string, bool) {
				now := answered[i].Load()
				return fmt.Sprint(now - before), now > before+1
			})
		}
		if s = testnode.Status(ctx, t, c); len(s.InPlaceOf.Past) > 0 {
			quicker++
		}
		steady.Store(int64(i) + 2)
	}
	stop()
	all.Wait()
	runPod(ctx, t, n, "after")
	var calls int64
	for i := range answered {
		calls += answered[i].Load()
	}
	t.Logf("%d calls were answered; after %d of %d restarts a caller was quicker than cleave", calls, quicker, restarts)
}

// TestInPlaceKilled: cleave is killed at any moment, mostly while containerd is being restarted,
// and pods can soon be run again: through the next cleave, and without cleave when the service
// manager restores the socket's name.
func TestInPlaceKilled(t *testing.T) {
	t.Parallel()
	need.Long(t)
	ctx, n, c := inPlace(t)
	for i := range 12 {
		if err := c.Start(ctx); err != nil {
			t.Fatal(err)
		}
		killed := make(chan error, 1)
		wait := time.NewTimer(time.Duration(rand.Int64N(int64(600 * time.Millisecond))))
		go func() {
			<-wait.C
			killed <- c.Kill(ctx)
		}()
		var err error
		if i%3 != 0 {
			if err = n.Runtime.Kill(); err == nil {
				// It returns when its socket's name is answered: that may take another cleave.
				started := make(chan error, 1)
				go func() { started <- n.Runtime.Start(ctx) }()
				err = errors.Join(<-killed, c.Start(ctx), <-started)
			}
		} else {
			err = errors.Join(<-killed, c.Start(ctx))
		}
		if err != nil {
			t.Fatal(err)
		}
		taken(ctx, t, c)
		runPod(ctx, t, n, fmt.Sprint("killed-", i))
		if err := c.Kill(ctx); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.Release(); err != nil {
		t.Fatal(err)
	}
	// The command that cleave.socket runs when it ends.
	out, err := exec.CommandContext(ctx, c.Binary(), "bypass", "--config", c.ConfigFile(), "--in-place-of", n.Runtime.Socket()).CombinedOutput()
	if err != nil {
		t.Fatalf("give the name back: %v\n%s", err, out)
	}
	runPod(ctx, t, n, "without")
	entries, err := os.ReadDir(n.Runtime.Dir())
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), "behind-cleave") {
			t.Errorf("%s is left", e.Name())
		}
	}
}
