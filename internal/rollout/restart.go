package rollout

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	nodeinstall "github.com/cleave-cri/cleave/internal/install"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/kube"
)

const (
	// reservationLasts is how long a restart, on any node, counts against a budget: two minutes, and the controller's delay.
	reservationLasts = 2*time.Minute + 10*time.Second
	// reservationFresh is the age up to which a reservation leaves an uninstall the time to stop the pod.
	reservationFresh = 30 * time.Second
	// restartWithin bounds the wait of restarts for their budgets.
	restartWithin = 5 * time.Minute
)

var errNotTogether = errors.New("can't be restarted together with the node's other pods")

// restarter is the part of [nodeinstall.Installer] that lists pods and restarts them in place.
type restarter interface {
	Pods(ctx context.Context) (pods []nodeinstall.Pod, others []string, _ error)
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

// reserveAll charges the restarts of all the pods to their budgets.
func reserveAll(ctx context.Context, api *kube.Client, pods []nodeinstall.Pod) error {
	for _, p := range slices.DeleteFunc(slices.Clone(pods), alwaysRestarted) {
		if err := reserve(ctx, api, p); err != nil {
			return fmt.Errorf("pod %s %w: %w. If that lasts, relax its budget or remove it from the node", p, errNotTogether, err)
		}
	}
	return nil
}

// vacate cordons the node, evicts the pods of a plan, and lets an uninstall restart all the others at once, or none.
func (h *host) vacate(ctx context.Context, in restarter, api *kube.Client, plan replacement, o drainOptions) error {
	if o.evictedBefore && len(plan.evicted) > 0 {
		return fmt.Errorf("%w (`journalctl -u %s` says why), so these stay: %s. Drain the node, or change rollout.attempt", errEvictedBefore, unit, nameAll(plan.evicted))
	}
	checkEtcd := func() error {
		if o.rollback { // the failed change may be why a member is down
			return nil
		}
		return in.CheckEtcd(ctx, plan.restarted)
	}
	if err := checkEtcd(); err != nil {
		return err
	}
	// Only reservations show that a budget allows several pods at once. If they came after the evictions, a blocked node
	// would lose its other pods for nothing.
	reserved := time.Now()
	if err := reserveAll(ctx, api, plan.restarted); err != nil {
		return err
	}
	if api != nil {
		h.cordoned = true
		if err := api.Cordon(ctx, true); err != nil {
			return fmt.Errorf("cordon the node: %w", err)
		}
	}
	if err := h.evict(ctx, in, api, plan.evicted); err != nil {
		return err
	}
	if time.Since(reserved) > reservationFresh {
		err := reserveAll(ctx, api, plan.restarted)
		if errors.Is(err, nodeinstall.ErrBudget) && wait.For(ctx, reservationLasts, nil) { // the first ones may be in the way
			err = reserveAll(ctx, api, plan.restarted)
		}
		if err != nil {
			return err
		}
	}
	if err := checkEtcd(); err != nil {
		return err
	}
	h.note(plan.restarted)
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
			case errors.Is(err, nodeinstall.ErrBudget) && time.Now().Before(deadline):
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
