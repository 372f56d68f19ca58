package rollout

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	nodeinstall "github.com/cleave-cri/cleave/internal/install"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/proxy/criocompat/nriplugin"
)

const (
	// evictWithin bounds all evictions of a change, with the waits for their budgets.
	evictWithin = 8 * time.Minute
	// namedPods is how many pods a message names.
	namedPods = 20
)

var errEvictedBefore = errors.New("an earlier attempt has evicted pods and could not finish")

// alwaysRestarted are the pods that no drain can take from a node: static ones, and the chart's own.
func alwaysRestarted(p nodeinstall.Pod) bool {
	return p.Static || p.Labels["app.kubernetes.io/name"] == "cleave" && p.Labels["pod-template-generation"] != ""
}

func nameAll[T any](pods []T) string {
	var names []string
	for _, p := range pods[:min(len(pods), namedPods)] {
		names = append(names, fmt.Sprint(p))
	}
	if len(pods) > namedPods {
		names = append(names, fmt.Sprintf("and %d more", len(pods)-namedPods))
	}
	return strings.Join(names, ", ")
}

// replacement says how running pods get new containers.
type replacement struct {
	// evicted have a controller that replaces them, on any node. restarted stay, and the kubelet starts them again.
	evicted   []*kube.Pod
	restarted []nodeinstall.Pod
	// refused names the others, each with its reason.
	refused []string
}

// note remembers pods that are being restarted.
func (h *host) note(pods []nodeinstall.Pod) {
	for _, p := range pods {
		if h.approved[p.UID], h.recreated = true, append(h.recreated, p.String()); p.Static && p.Started {
			h.static = append(h.static, p.String())
		}
	}
}

// planReplacement asks the API server about each pod and its budgets. It changes nothing. With inTurn a restart can
// wait for its budget.
func planReplacement(ctx context.Context, api *kube.Client, pods []nodeinstall.Pod, inTurn bool) (r replacement) {
	for _, p := range pods {
		if alwaysRestarted(p) {
			r.restarted = append(r.restarted, p)
			continue
		}
		switch spec, err := mayReplace(ctx, api, p); {
		case inTurn && errors.Is(err, nodeinstall.ErrBudget) && staysOnNode(spec):
			r.restarted = append(r.restarted, p)
		case err != nil:
			r.refused = append(r.refused, fmt.Sprintf("%s (%v)", p, err))
		case staysOnNode(spec):
			r.restarted = append(r.restarted, p)
		default:
			r.evicted = append(r.evicted, spec)
		}
	}
	return r
}

// staysOnNode says that no controller would replace the pod on another node.
func staysOnNode(p *kube.Pod) bool { return p.Owner == "" || strings.HasPrefix(p.Owner, "DaemonSet ") }

func mayReplace(ctx context.Context, api *kube.Client, p nodeinstall.Pod) (*kube.Pod, error) {
	if api == nil {
		return nil, errors.New("cleave has no credentials for the API server here, so drain the node yourself")
	}
	spec, err := api.Pod(ctx, p.Namespace, p.Name)
	// To a kubelet, a pod that is gone is forbidden (plugin/pkg/auth/authorizer/node).
	gone := apierrors.IsNotFound(err) || apierrors.IsForbidden(err) && strings.Contains(err.Error(), "no relationship found")
	switch {
	case gone || err == nil && (spec.UID != p.UID || spec.Terminating):
		return nil, errors.New("it is being deleted")
	case err != nil:
		return nil, err
	case spec.RestartPolicy != corev1.RestartPolicyAlways:
		return nil, errors.New("its restartPolicy is not Always, so it is left to finish")
	}
	return spec, orBudget(api.MayEvictPod(ctx, p.Namespace, p.Name, p.UID, graceOf(spec)))
}

// orBudget is the error of an eviction, or nodeinstall.ErrBudget if a later one may succeed.
func orBudget(err error) error {
	if apierrors.IsTooManyRequests(err) {
		return nodeinstall.ErrBudget
	}
	return err
}

func graceOf(p *kube.Pod) int64 {
	return *cmp.Or(p.GraceSeconds, new(int64(corev1.DefaultTerminationGracePeriodSeconds)))
}

// evict evicts pods as their budgets allow, and waits until they are gone.
func (h *host) evict(ctx context.Context, in restarter, api *kube.Client, pods []*kube.Pod) error {
	ctx, cancel := context.WithTimeout(ctx, evictWithin)
	defer cancel()
	pods = slices.Clone(pods)
	for evicted := map[string]bool{}; len(pods) > 0; {
		for _, p := range pods {
			if !evicted[p.UID] && api.EvictPod(ctx, p.Namespace, p.Name, p.UID, graceOf(p)) == nil {
				fmt.Fprintln(h.out, "evicted pod", p)
				evicted[p.UID], h.evicted, h.recreated = true, true, append(h.recreated, p.String())
			}
		}
		if !wait.For(ctx, lookEvery, nil) {
			if why := context.Cause(ctx); errors.Is(why, errSuperseded) {
				return why
			}
			return fmt.Errorf("after %s these pods are still running, or their disruption budgets refuse: %s", evictWithin, nameAll(pods))
		}
		if now, _, err := in.Pods(ctx); err == nil {
			pods = slices.DeleteFunc(pods, func(p *kube.Pod) bool {
				return !slices.ContainsFunc(now, func(n nodeinstall.Pod) bool { return n.UID == p.UID && n.Running })
			})
		}
	}
	return nil
}

func (h *host) hasEvicted() bool { return h.evicted }

// drainOptions say what a drain may do.
type drainOptions struct {
	// replace allows it to evict and restart pods.
	replace bool
	// evictedBefore forbids evictions. A blocked node is uncordoned, so it would lose the pods' successors at each attempt.
	evictedBefore bool
	// rollback says that the change has failed.
	rollback bool
}

func (h *host) drain(ctx context.Context, o drainOptions) error {
	in, _, err := h.installer()
	if err != nil || !in.HasSplit() {
		return err
	}
	pods, others, err := in.Pods(ctx)
	if err != nil {
		return err
	}
	// A rollback does not ask again for a pod: its own reservation would be in the way.
	pods = slices.DeleteFunc(pods, func(p nodeinstall.Pod) bool { return !p.OnSplit || !p.Running || h.approved[p.UID] })
	if kept := slices.DeleteFunc(slices.Clone(pods), alwaysRestarted); len(kept) > 0 && !o.replace {
		return fmt.Errorf("these pods use the split snapshotter, and have to be recreated: %s. Set rollout.replacePods, or remove them from the node", nameAll(kept))
	}
	api, err := in.APIServer(ctx)
	if err != nil {
		return err
	}
	plan := planReplacement(ctx, api, pods, false)
	if kept := append(plan.refused, others...); len(kept) > 0 {
		return fmt.Errorf("these pods or containers use the split snapshotter, and can't be replaced now: %s", nameAll(kept))
	}
	// Before a pod is evicted, it has to be known that nothing else is in the way.
	in.Allow(&nodeinstall.Restarts{May: func(nodeinstall.Pod) bool { return true }})
	if _, err := in.UninstallPlan(ctx); err != nil {
		return err
	}
	return h.vacate(ctx, in, api, plan, o)
}

func (h *host) renew(ctx context.Context, replace bool) string {
	in, cfg, err := h.installer()
	if err != nil {
		return ""
	}
	pods, _, _ := in.Pods(ctx) //nolint:errcheck // then none is named
	var unmeasured []nriplugin.Container
	if s, err := modeStatus(ctx, cfg); err == nil && s != nil {
		unmeasured = s.Unmeasured
	}
	split := in.HasSplit()
	pods = slices.DeleteFunc(pods, func(p nodeinstall.Pod) bool {
		isOld := split && p.Elsewhere || slices.ContainsFunc(unmeasured, func(c nriplugin.Container) bool { return c.Namespace == p.Namespace && c.Pod == p.Name })
		return !p.Running || !isOld
	})
	const old = ". These pods are older than the change, and have to be recreated to use it"
	if len(pods) == 0 {
		return ""
	} else if !replace {
		return old + " (a roll-out with rollout.replacePods does that): " + nameAll(pods)
	}
	api, _ := in.APIServer(ctx) //nolint:errcheck // then its pods are refused
	plan := planReplacement(ctx, api, pods, true)
	if err = h.evict(ctx, in, api, plan.evicted); err == nil {
		err = h.restartInTurn(ctx, in, api, plan.restarted)
	}
	if err != nil {
		plan.refused = slices.Insert(plan.refused, 0, err.Error())
	}
	if len(plan.refused) > 0 {
		return old + ": " + nameAll(plan.refused)
	}
	return ""
}

func (h *host) finish(ctx context.Context, interrupted bool) (recreated string, _ error) {
	if slices.Sort(h.recreated); len(h.recreated) > 0 {
		recreated = ". Recreated pods: " + nameAll(slices.Compact(h.recreated))
	}
	started := h.restarts.StartKubelet(ctx)
	in, _, err := h.installer()
	if err != nil {
		return recreated, errors.Join(started, err)
	}
	if started == nil && len(h.static) > 0 {
		started = in.Check(ctx, "the static pods run again", func(ctx context.Context) error { return allStarted(ctx, in, h.static) })
	}
	uncordon := func(ctx context.Context) error {
		api, err := in.APIServer(ctx)
		if api == nil {
			return err
		}
		return api.Cordon(ctx, false)
	}
	if !h.cordoned && !interrupted {
		_ = uncordon(ctx) //nolint:errcheck // only in case an earlier attempt was interrupted
		return recreated, started
	}
	if err := in.Check(ctx, "the node can be uncordoned", uncordon); err != nil {
		return recreated, errors.Join(started, fmt.Errorf("%w: run `kubectl uncordon` for it", err))
	}
	return recreated, started
}

// allStarted returns nil if the pods of these names have running containers, and an etcd among them is healthy.
func allStarted(ctx context.Context, in *nodeinstall.Installer, names []string) error {
	pods, _, err := in.Pods(ctx)
	down := slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		return slices.ContainsFunc(pods, func(p nodeinstall.Pod) bool { return p.String() == name && p.Started })
	})
	if err != nil || len(down) > 0 {
		return cmp.Or(err, errors.New("these have no running container: "+nameAll(down)))
	}
	return in.CheckEtcd(ctx, slices.DeleteFunc(pods, func(p nodeinstall.Pod) bool { return !slices.Contains(names, p.String()) }))
}
