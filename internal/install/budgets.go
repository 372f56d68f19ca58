package install

import (
	"context"
	"errors"
	"fmt"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/cleave-cri/cleave/kube"
)

// ErrBudget says that a disruption budget does not allow a pod's restart now.
var ErrBudget = errors.New("its disruption budget refuses")

// CheckBudgets returns [ErrBudget] if a disruption budget refuses the restart of one of the pods. With charge it also counts
// the restarts against their budgets, which alone shows whether a budget allows several at once. A budget that can't be asked
// is in the note and does not refuse: the restart may be what repairs the node.
func (i *Installer) CheckBudgets(ctx context.Context, pods []Pod, charge bool) (note string, _ error) {
	api, err := i.APIServer(ctx)
	if api == nil && err == nil {
		err = errors.New("cleave has no credentials for the API server here")
	}
	if err != nil {
		return uncheckedBudgets + err.Error(), nil
	}
	return checkBudgets(ctx, api, pods, charge)
}

const uncheckedBudgets = "disruption budgets are not checked: "

func checkBudgets(ctx context.Context, api *kube.Client, pods []Pod, charge bool) (note string, _ error) {
	silent := false
	ask := func(question func(Pod) error) error {
		var refused []string
		for _, p := range pods {
			if p.Static || !p.Started { // it has no budget, or is disrupted already
				continue
			}
			err := question(p)
			if _, answered := errors.AsType[*apierrors.StatusError](err); apierrors.IsTooManyRequests(err) {
				refused = append(refused, p.String())
			} else if err != nil && !answered {
				note, silent = uncheckedBudgets+err.Error(), true
				break
			} else if err != nil && !apierrors.IsNotFound(err) {
				note = fmt.Sprintf("the disruption budget of pod %s is not checked: %v", p, err)
			}
		}
		if len(refused) > 0 {
			return fmt.Errorf("restart pod %s: %w", strings.Join(refused, ", pod "), ErrBudget)
		}
		return ctx.Err()
	}
	err := ask(func(p Pod) error { return api.MayEvictPod(ctx, p.Namespace, p.Name, p.UID, 1) })
	if err == nil && charge && !silent {
		err = ask(func(p Pod) error { return api.ReserveDisruption(ctx, p.Namespace, p.Name) })
		if errors.Is(err, ErrBudget) {
			err = fmt.Errorf("%w, together with the node's other pods. Those count against their budgets for two minutes", err)
		}
	}
	return note, err
}
