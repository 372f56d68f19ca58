package crio

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/integration/program"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/kube"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/wait"
)

// Both disks cross their thresholds at once, and the kubelet sees it first: cleave is frozen until a
// pass has read the figures. Without the wait that pass would report DiskPressure and delete all
// unused images or evict.
func TestKubeletWaits(t *testing.T) {
	need.Root(t)
	hasty, err := program.Build(t.Context(), t.TempDir(), false, "hasty") // it may delete images at once
	if err != nil {
		t.Fatal(err)
	}
	for _, mode := range []config.Mode{config.ModeCRIO, config.ModeCRI} {
		t.Run(string(mode), func(t *testing.T) { kubeletWaits(t, mode, hasty) })
	}
}

func kubeletWaits(t *testing.T, mode config.Mode, binary string) {
	t.Helper()
	const images, imageLine = 4, 300 << 20
	settings := eviction(map[string]string{"nodefs.available": "50%", "imagefs.available": fmt.Sprint(imageLine), "pid.available": "1%"})
	settings["evictionPressureTransitionPeriod"] = "1h" // any pressure is still there in the end
	c := start(t, options{
		mode: mode, binary: binary, settings: settings,
		cleave: func(cfg *config.Config) { cfg.Reclaim.Enabled, cfg.Reclaim.Evict = true, true },
		prepare: func(ctx context.Context, c *cluster) {
			c.fillImages(ctx, t, testnode.Dial(t, c.node.Cleave.Endpoint()), "old", images)
		},
	})
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	writer := script("writer", "while [ ! -e /go ]; do sleep 0.1; done; sleep 2; fallocate -l 1100M /f; sleep 100000")
	for _, s := range []kube.PodSpec{innocent(), writer} {
		must(c.plane.Run(ctx, s))
	}
	var pid int
	wait.Eventually(ctx, t, "cleave decides", func() error {
		s, err := c.node.Cleave.Status(ctx)
		if pid = s.PID; err == nil && (s.Reclaim.Problem != "" || s.Reclaim.Outcome != engine.Calm) {
			err = fmt.Errorf("its status is %+v", s.Reclaim)
		}
		return err
	})
	c.nextPass(ctx, t)
	must(c.plane.Exec(ctx, "writer", "touch", "/go"))
	func() {
		must(nil, syscall.Kill(pid, syscall.SIGSTOP))
		defer func() { must(nil, syscall.Kill(pid, syscall.SIGCONT)) }()
		testnode.Leave(t, filepath.Join(c.node.Disks[diskImages].Path(), "hog"), imageLine-10<<20)
		<-time.After(engine.LongestRest + time.Second) // SYN-1
	}()
	p, err := c.plane.WaitPod(ctx, "writer", "be evicted", evicted)
	if must(p, err); !byCleave(p) {
		t.Errorf("the kubelet has evicted the writer: %s", p.Status.Message)
	}
	testnode.Prints(ctx, t, c.node.Cleave, `waited +the kubelet waited`, "timeline")
	c.nextPass(ctx, t)
	s, err := c.node.Cleave.Status(ctx)
	must(s, err)
	if t.Logf("waits: %s", s.Reclaim.KubeletWaits); s.Reclaim.KubeletWaits.Results["relieved"] == 0 {
		t.Error("no wait has ended with relief")
	}
	if on, err := c.pressure(ctx); on || err != nil {
		t.Errorf("the kubelet has seen pressure: %t, %v", on, err)
	}
	if left, err := c.unusedImages(ctx, testnode.Dial(t, c.node.Cleave.Endpoint())); err != nil || left == 0 || left == images {
		t.Errorf("%d of %d unused images are left: %v", left, images, err)
	}
	c.stillRuns(ctx, t, "innocent")
	testnode.Prints(ctx, t, c.node.Cleave, `waits of the kubelet: \d`, "status", "--all")
}

// nextPass returns when another ImageFsInfo has been answered.
func (c *cluster) nextPass(ctx context.Context, t *testing.T) {
	t.Helper()
	var before int64
	wait.Eventually(ctx, t, "the kubelet makes a pass", func() error {
		s, err := c.node.Cleave.Status(ctx)
		for _, m := range s.Proxy.Methods {
			if m.Method != "ImageFsInfo" {
				continue
			}
			if before > 0 && m.ByCode["OK"] > before {
				return nil
			}
			before = m.ByCode["OK"]
		}
		return errors.Join(err, fmt.Errorf("%d calls so far", before))
	})
}
