package crio

import (
	"context"
	"fmt"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/internal/policy"
	"github.com/cleave-cri/cleave/lab/kube"
	"github.com/cleave-cri/cleave/lab/wait"
)

// freezeKubelet stops the kubelet's process until resume is called, which may be done more than once.
func (c *cluster) freezeKubelet(ctx context.Context, t *testing.T) (resume func()) {
	t.Helper()
	s, err := c.node.Cleave.Status(ctx)
	if err != nil || s.Reclaim.KubeletPID == 0 {
		t.Fatalf("cleave has found no kubelet: %v", err)
	}
	testnode.Must(t, syscall.Kill(s.Reclaim.KubeletPID, syscall.SIGSTOP))
	return sync.OnceFunc(func() { testnode.Must(t, syscall.Kill(s.Reclaim.KubeletPID, syscall.SIGCONT)) })
}

// The kubelet stalls during an eviction, and gets to the replacement later than a controller takes to make one. The node
// still reports DiskPressure then, so the replacement is sent back.
func TestAReplacementThatTheKubeletStartsLate(t *testing.T) {
	if !long() {
		t.Skip("takes minutes: `make test-crio` runs it")
	}
	c := startForReplacements(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	c.runReplacedWriter(ctx, t)
	c.awaitWritersEviction(ctx, t)
	resume := c.freezeKubelet(ctx, t)
	defer resume()
	testnode.Must(t, c.plane.Create(ctx, replacement()))
	<-time.After(2 * policy.ReplicaSet.ReplacedWithin())
	resume()
	c.awaitSentBack(ctx, t)
	testnode.Prints(ctx, t, c.node.Cleave, `turned away +default/next`, "timeline")
}

// The kubelet is frozen for longer than an eviction waits, so the evicted pod stays Running and keeps its writable layer.
// The eviction counts all the same, and no other follows, although another pod writes a little.
func TestAnEvictionWhileTheKubeletIsFrozen(t *testing.T) {
	if !long() {
		t.Skip("takes minutes: `make test-crio` runs it")
	}
	settings := eviction(map[string]string{"nodefs.available": "50%"})
	c := start(t, options{mode: config.ModeCRI, settings: settings, cleave: func(cfg *config.Config) {
		cfg.Reclaim.Enabled, cfg.Reclaim.Evict = true, true
	}})
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	writer := script("writer", "while [ ! -e /go ]; do sleep 0.1; done; sleep 2; fallocate -l 1100M /f; sleep 100000")
	small := script("small", "while [ ! -e /go ]; do sleep 0.1; done; while true; do dd if=/dev/zero bs=1M count=1 2>/dev/null >>/f; sleep 1; done")
	for _, s := range []kube.PodSpec{innocent(), small, writer} {
		_, err := c.plane.Run(ctx, s)
		testnode.Must(t, err)
	}
	testnode.Prints(ctx, t, c.node.Cleave, "Reclaim: no deletion or eviction is due yet", "status", "--all")
	for _, name := range []string{"small", "writer"} {
		_, err := c.plane.Exec(ctx, name, "touch", "/go")
		testnode.Must(t, err)
	}
	resume := c.freezeKubelet(ctx, t)
	defer resume()

	oneEviction := func() error {
		s, err := c.node.Cleave.Status(ctx)
		if err != nil {
			return err
		}
		counts := s.Reclaim.Counts
		if counts.EvictionsFailed > 0 {
			t.Fatalf("an eviction has failed: %+v", counts)
		}
		if counts.Evicted != 1 || len(s.Reclaim.Leaving) > 0 {
			return fmt.Errorf("it counts %+v, and %v is leaving", counts, s.Reclaim.Leaving)
		}
		return nil
	}
	wait.Eventually(ctx, t, "the eviction is over", oneEviction)
	<-time.After(45 * time.Second) // longer than freed space is awaited
	testnode.Must(t, oneEviction())
	testnode.Prints(ctx, t, c.node.Cleave, `evicted +default/writer`, "timeline")
	c.stillRuns(ctx, t, "innocent")
	c.stillRuns(ctx, t, "small")

	resume()
	// The kubelet may find the disk short, and put its own message into the pod's status.
	_, err := c.plane.WaitPod(ctx, "writer", "be evicted", evicted)
	testnode.Must(t, err)
}
