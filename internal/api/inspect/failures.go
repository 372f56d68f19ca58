package inspect

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/enospc"
	"github.com/cleave-cri/cleave/internal/assessment/enospc/logged"
	"github.com/cleave-cri/cleave/internal/node/health"
	"github.com/cleave-cri/cleave/internal/node/kernellimits"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/kube"
)

// failuresLimit is how long processes and logs are read for the causes of failures.
const failuresLimit = 3 * time.Second

// openFailures wires the search for what fails for lack of space.
func (in *Inspector) openFailures(lasting bool) {
	in.limits = &recent[[]enospc.Limit]{limit: failuresLimit, log: in.log, lasting: lasting, read: func(ctx context.Context) []enospc.Limit {
		return kernellimits.Find(ctx, in.node.State().NameOfProcess)
	}}
	in.causes = &recent[logged.Causes]{limit: failuresLimit, log: in.log, lasting: lasting, read: func(ctx context.Context) logged.Causes {
		state := in.node.State()
		return logged.Read(ctx, in.knownPods(), cmp.Or(state.Folders.LogRoot, in.cfg.Filesystems.Logs), in.node.Settings())
	}}
}

func (in *Inspector) knownPods() (pods []*kube.Pod) {
	for _, k := range in.node.Pods().All() {
		pods = append(pods, k.Pod)
	}
	return pods
}

// failures are those that are known now.
func (in *Inspector) failures() view.Failures {
	return view.Failures{FailingPods: in.causes.current().Failures(in.knownPods(), time.Now()), KernelLimits: in.limits.current()}
}

// findFailures looks for them. patience is how long it waits for the pods.
func (in *Inspector) findFailures(ctx context.Context, patience time.Duration) {
	var counting sync.WaitGroup
	defer counting.Wait()
	counting.Go(func() { in.limits.refresh(ctx) })
	if in.node.Settings() != nil {
		in.node.WantPods(ctx, patience)
		in.causes.refresh(ctx)
	}
}

// readFailures answers [api.FailuresPath].
func (in *Inspector) readFailures(ctx context.Context) (any, error) {
	in.findFailures(ctx, podsWithin)
	in.checkHealth(ctx, health.Thorough)
	return in.failures(), nil
}
