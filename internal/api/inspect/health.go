package inspect

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/assessment/finding/detect"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/health"
	"github.com/cleave-cri/cleave/internal/view"
)

// The node's health is checked every healthEvery, and every failingEvery while pods can't start.
const healthEvery, failingEvery = 20 * time.Second, 5 * time.Second

// lastHealth is zero before the first check has ended.
func (in *Inspector) lastHealth() detect.Health {
	return *cmp.Or(in.checked.Load(), &detect.Health{})
}

// checkHealth checks the node, and keeps the result for the next status.
func (in *Inspector) checkHealth(ctx context.Context, depth health.Depth) {
	if result := in.health.Check(ctx, depth); !result.At.IsZero() {
		in.checked.Store(&result)
	}
}

// WatchHealth checks the node until ctx ends. After each check it tells of the findings that follow from that alone.
func (in *Inspector) WatchHealth(ctx context.Context, tell func(context.Context, finding.Findings)) {
	for pause := firstSurvey; wait.For(ctx, pause, nil); {
		in.checkHealth(ctx, health.Routine)
		findings := detect.All(detect.Facts{Now: time.Now(), Health: in.lastHealth()})
		tell(ctx, findings)
		in.stopped.refresh(ctx)
		pause = wait.Beat(healthEvery)
		if len(findings.Critical()) > 0 {
			pause = wait.Beat(failingEvery)
		}
	}
}

// Examine returns the status of a node without measuring its owners, for `cleave doctor` where no cleave runs.
func Examine(ctx context.Context, found node.Found) (view.Status, error) {
	l, err := startLocal(ctx, found, LookOptions{})
	if err != nil {
		return view.Status{}, err
	}
	var looking sync.WaitGroup
	looking.Go(func() { l.findStopped(ctx) })
	looking.Go(func() { _, _ = l.in.readPressure(ctx) }) //nolint:errcheck // it has none
	l.findFailures(ctx)
	looking.Wait()
	return l.soFar(l.once.Now()), nil
}

// withBeneath looks for a store beneath containerd's root, which the daemon's unit may not.
func withBeneath(s view.Status) view.Status {
	lacksSandboxImage := len(s.Detect(time.Now()).Of(detect.SandboxImage)) > 0
	if lacksSandboxImage {
		s.Health.Runtime.Beneath = health.StoreBeneath(s.Health)
	}
	return s
}
