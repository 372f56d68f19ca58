package crio

import (
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/lab/kube"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/runtime"
)

// benchEnv enables the measurement of what the modes cost, and says how long each is measured, such
// as 3m; `make bench-crio` sets it.
const benchEnv = "CLEAVE_BENCH_CRIO"

const (
	// benchPods is the number of idle pods.
	benchPods = 30
	// benchFiles is how many files each of them has written for the second measurement.
	benchFiles = 2000
	// benchSettle is the pause after the last pod has started: work that follows a start is no cost
	// of idling.
	benchSettle = 20 * time.Second
)

// cores is the processor time of the programs, as a share of one core.
type cores struct{ kubelet, cleave, containerd float64 }

func (c cores) sum() float64 { return c.kubelet + c.cleave + c.containerd }

// The processor time of the kubelet and cleave in each mode with idle pods, compared with a kubelet
// directly on containerd and its overlayfs. Each phase has a node of its own, with production settings.
func TestBenchCRIO(t *testing.T) {
	if os.Getenv(benchEnv) == "" {
		t.Skip("some minutes of measuring: `make bench-crio` does it")
	}
	period, err := time.ParseDuration(os.Getenv(benchEnv))
	if err != nil || period < time.Second {
		t.Fatalf("%s is %q, not a time of a second or more: %v", benchEnv, os.Getenv(benchEnv), err)
	}
	empty, filled := map[string]cores{}, map[string]cores{}
	for _, phase := range []struct {
		name string
		o    options
	}{
		{"direct", options{direct: true, overlayfs: true, mode: config.ModeCRI}},
		{"cri", options{mode: config.ModeCRI}},
		{"crio", options{mode: config.ModeCRIO}},
	} {
		t.Run(phase.name, func(t *testing.T) {
			empty[phase.name], filled[phase.name] = idleCost(t, phase.o, period)
		})
	}
	if t.Failed() {
		return
	}
	report := func(name string, value float64, unit string) { fmt.Printf("BENCH %s %.4g %s\n", name, value, unit) }
	for suffix, got := range map[string]map[string]cores{"": empty, ".files": filled} {
		for _, name := range []string{"direct", "cri", "crio"} {
			report(name+suffix+".kubelet.core_percent", 100*got[name].kubelet, "%")
			report(name+suffix+".containerd.core_percent", 100*got[name].containerd, "%")
			if name != "direct" {
				report(name+suffix+".cleave.core_percent", 100*got[name].cleave, "%")
				report(name+suffix+".total.ratio", (got[name].kubelet+got[name].cleave)/got["direct"].kubelet, "ratio")
				report(name+suffix+".node.ratio", got[name].sum()/got["direct"].sum(), "ratio")
			}
		}
	}
}

// idleCost runs a node with idle pods and returns the processor time of its programs: while
// the writable layers are empty, and after each has got benchFiles files.
func idleCost(t *testing.T, o options, period time.Duration) (empty, filled cores) {
	t.Helper()
	// The lab's usual settings give figures within seconds. These are the defaults.
	o.cleave = func(cfg *config.Config) { cfg.Measure = config.Default().Measure }
	o.settings = map[string]any{"nodeStatusReportFrequency": "5m", "nodeStatusUpdateFrequency": "10s", "syncFrequency": "1m"}
	c := start(t, o)
	ctx, cancel := context.WithTimeout(t.Context(), 2*period+3*patience)
	defer cancel()
	if o.direct {
		if err := c.node.Cleave.Stop(ctx); err != nil {
			t.Fatal(err)
		}
	}
	pods, podsCtx := errgroup.WithContext(ctx)
	pods.SetLimit(5)
	for n := range benchPods {
		pods.Go(func() error {
			_, err := c.plane.Run(podsCtx, kube.PodSpec{Name: fmt.Sprintf("idle-%d", n), Image: node.BusyboxImage, Command: []string{"sleep", "100000"}})
			return err
		})
	}
	if err := pods.Wait(); err != nil {
		t.Fatal(err)
	}
	empty = c.atRest(ctx, t, o, period)
	script := fmt.Sprintf("mkdir /f; i=0; while [ $i -lt %d ]; do : >/f/$i; i=$((i+1)); done", benchFiles)
	for n := range benchPods {
		if out, err := c.plane.Exec(ctx, fmt.Sprintf("idle-%d", n), "sh", "-c", script); err != nil {
			t.Fatal(out, err)
		}
	}
	return empty, c.atRest(ctx, t, o, period)
}

// atRest measures the programs for a period, once they have settled.
func (c *cluster) atRest(ctx context.Context, t *testing.T, o options, period time.Duration) cores {
	t.Helper()
	pass(ctx, t, benchSettle)
	began, before := time.Now(), c.spent(ctx, t, o)
	pass(ctx, t, period)
	after, took := c.spent(ctx, t, o), time.Since(began)
	for n := range benchPods {
		c.stillRuns(ctx, t, fmt.Sprintf("idle-%d", n))
	}
	share := func(from, to time.Duration) float64 { return float64(to-from) / float64(took) }
	return cores{
		kubelet: share(before.kubelet, after.kubelet), cleave: share(before.cleave, after.cleave), containerd: share(before.containerd, after.containerd),
	}
}

// spending is the processor time of programs since their start.
type spending struct{ kubelet, cleave, containerd time.Duration }

// spent reads it. The snapshotter counts as cleave.
func (c *cluster) spent(ctx context.Context, t *testing.T, o options) spending {
	t.Helper()
	of := func(pid int) time.Duration {
		d, err := runtime.ProcessorTime(pid)
		if err != nil {
			t.Fatal(err)
		}
		return d
	}
	s := spending{kubelet: of(c.kubelet.PID()), containerd: of(c.node.Runtime.PID())}
	if !o.direct {
		status, err := c.node.Cleave.Status(ctx)
		if err != nil {
			t.Fatal(err)
		}
		s.cleave = of(status.PID) + of(c.node.Split.PID())
	}
	return s
}

// pass waits for a time, during which the test measures.
func pass(ctx context.Context, t *testing.T, d time.Duration) {
	t.Helper()
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
		t.Fatal(ctx.Err())
	}
}
