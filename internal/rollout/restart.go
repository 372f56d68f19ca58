package rollout

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	nodeinstall "github.com/cleave-cri/cleave/internal/install"
	"github.com/cleave-cri/cleave/internal/wait"
	"github.com/cleave-cri/cleave/kube"
)

// restartWithin bounds the wait of restarts for their budgets. An earlier restart, on any node, counts against a budget for
// two minutes.
const restartWithin = 5 * time.Minute

// restarter is the part of [nodeinstall.Installer] that restarts pods in place.
type restarter interface {
	CheckEtcd(ctx context.Context, pods []nodeinstall.Pod) error
	Restart(ctx context.Context, pods []nodeinstall.Pod) error
}

// reserve checks a pod once more, and charges its restart to its disruption budget.
func reserve(ctx context.Context, api *kube.Client, p nodeinstall.Pod) error {
	if _, err := mayReplace(ctx, api, p); err != nil {
		return err
	}
	return orBudget(api.ReserveDisruption(ctx, p.Namespace, p.Name))
}

// approveTogether lets an uninstall restart all the pods at once, or none.
func (h *host) approveTogether(ctx context.Context, in restarter, api *kube.Client, pods []nodeinstall.Pod) error {
	if err := in.CheckEtcd(ctx, pods); err != nil {
		return err
	}
	for _, p := range slices.DeleteFunc(slices.Clone(pods), alwaysRestarted) {
		if err := reserve(ctx, api, p); err != nil {
			return fmt.Errorf("pod %s can't be restarted together with the node's other pods: %w", p, err)
		}
	}
	h.note(pods)
	return nil
}

// restartInTurn restarts pods as their budgets allow. Static pods come last, since the API server may be one of them. The
// error names the pods that are left.
func (h *host) restartInTurn(ctx context.Context, in restarter, api *kube.Client, pods []nodeinstall.Pod) error {
	var last []nodeinstall.Pod
	var left []string
	for deadline := time.Now().Add(restartWithin); len(pods) > 0; {
		var allowed, waiting []nodeinstall.Pod
		for _, p := range pods {
			if alwaysRestarted(p) {
				last = append(last, p)
				continue
			}
			switch err := reserve(ctx, api, p); {
			case err == nil:
				allowed = append(allowed, p)
			case errors.Is(err, errBudget) && time.Now().Before(deadline):
				waiting = append(waiting, p)
			default:
				left = append(left, fmt.Sprintf("%s (%v)", p, err))
			}
		}
		h.note(allowed)
		if err := in.Restart(ctx, allowed); err != nil {
			return err
		}
		if pods = waiting; len(pods) > 0 && !wait.For(ctx, lookEvery, nil) {
			return context.Cause(ctx)
		}
	}
	err := in.CheckEtcd(ctx, last)
	if err == nil {
		h.note(last)
		err = in.Restart(ctx, last)
	}
	if err != nil {
		left = append(left, fmt.Sprintf("%s (%v)", nameAll(last), err))
	}
	if len(left) > 0 {
		return errors.New(nameAll(left))
	}
	return nil
}
