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

	"github.com/cleave-cri/cleave/agent/control"
	nodeinstall "github.com/cleave-cri/cleave/agent/install"
	"github.com/cleave-cri/cleave/agent/view"
	"github.com/cleave-cri/cleave/agent/wait"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/proxy/criocompat/nriplugin"
)

const (
	// evictWithin bounds all evictions of a change, with the waits for their budgets.
	evictWithin = 8 * time.Minute
	// namedPods is how many pods a message names.
	namedPods = 20
)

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

// note remembers the pods of a plan that is carried out.
func (h *host) note(r replacement) {
	for _, p := range r.restarted {
		h.restarted = append(h.restarted, p.String())
	}
	for _, p := range r.evicted {
		h.restarted = append(h.restarted, p.String())
	}
	slices.Sort(h.restarted)
	h.restarted = slices.Compact(h.restarted)
}

// planReplacement asks the API server about each pod and its budgets. It changes nothing.
func planReplacement(ctx context.Context, api *kube.Client, pods []nodeinstall.Pod) (r replacement) {
	for _, p := range pods {
		if alwaysRestarted(p) {
			r.restarted = append(r.restarted, p)
			continue
		}
		switch spec, err := mayReplace(ctx, api, p); {
		case err != nil:
			r.refused = append(r.refused, fmt.Sprintf("%s (%v)", p, err))
		case spec.Owner == "" || strings.HasPrefix(spec.Owner, "DaemonSet "):
			r.restarted = append(r.restarted, p)
		default:
			r.evicted = append(r.evicted, spec)
		}
	}
	return r
}

func mayReplace(ctx context.Context, api *kube.Client, p nodeinstall.Pod) (*kube.Pod, error) {
	if api == nil {
		return nil, errors.New("the API server can't be asked for its budget")
	}
	spec, err := api.Pod(ctx, p.Namespace, p.Name)
	switch {
	case err != nil:
		return nil, err
	case spec.UID != p.UID || spec.Terminating:
		return nil, errors.New("it is being deleted")
	case spec.RestartPolicy != corev1.RestartPolicyAlways:
		return nil, errors.New("it would fail, so it is left to finish")
	}
	err = api.MayEvictPod(ctx, p.Namespace, p.Name, p.UID, graceOf(spec))
	if apierrors.IsTooManyRequests(err) {
		err = errors.New("its disruption budget refuses")
	}
	return spec, err
}

func graceOf(p *kube.Pod) int64 {
	return *cmp.Or(p.GraceSeconds, new(int64(corev1.DefaultTerminationGracePeriodSeconds)))
}

// evict evicts pods as their budgets allow, and waits until they are gone.
func (h *host) evict(ctx context.Context, in *nodeinstall.Installer, api *kube.Client, pods []*kube.Pod) error {
	ctx, cancel := context.WithTimeout(ctx, evictWithin)
	defer cancel()
	pods = slices.Clone(pods)
	for evicted := map[string]bool{}; len(pods) > 0; {
		for _, p := range pods {
			if !evicted[p.UID] && api.EvictPod(ctx, p.Namespace, p.Name, p.UID, graceOf(p)) == nil {
				fmt.Fprintln(h.out, "evicted pod", p)
				evicted[p.UID] = true
			}
		}
		if !wait.For(ctx, lookEvery, nil) {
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

func (h *host) drain(ctx context.Context, replace bool) error {
	in, _, err := h.installer()
	if err != nil || !in.HasSplit() {
		return err
	}
	pods, others, err := in.Pods(ctx)
	if err != nil {
		return err
	}
	pods = slices.DeleteFunc(pods, func(p nodeinstall.Pod) bool { return !p.OnSplit || !p.Running })
	if kept := slices.DeleteFunc(slices.Clone(pods), alwaysRestarted); len(kept) > 0 && !replace {
		return fmt.Errorf("these pods use the split snapshotter, and have to be made anew: %s. Set rollout.replacePods, or remove them from the node", nameAll(kept))
	}
	api, err := in.APIServer(ctx)
	if err != nil {
		return err
	}
	plan := planReplacement(ctx, api, pods)
	if kept := append(plan.refused, others...); len(kept) > 0 {
		return fmt.Errorf("the split snapshotter is in use by what can't be replaced now: %s", nameAll(kept))
	}
	for _, p := range plan.restarted {
		h.approved[p.UID] = true
	}
	// Before a pod is evicted, it has to be known that nothing else is in the way.
	in.Allow(&nodeinstall.Restarts{May: func(nodeinstall.Pod) bool { return true }})
	if _, err := in.UninstallPlan(ctx); err != nil {
		return err
	}
	if api != nil {
		h.cordoned = true
		if err := api.Cordon(ctx, true); err != nil {
			return fmt.Errorf("cordon the node: %w", err)
		}
	}
	h.note(plan)
	return h.evict(ctx, in, api, plan.evicted)
}

func (h *host) renew(ctx context.Context, replace bool) string {
	in, cfg, err := h.installer()
	if err != nil {
		return ""
	}
	pods, _, _ := in.Pods(ctx) //nolint:errcheck // then none is named
	var unmeasured []nriplugin.Container
	if s, err := view.FetchStatus(ctx, control.Socket(cfg.Control.Endpoint.Path())); err == nil && s.CRIO != nil {
		unmeasured = s.CRIO.Unmeasured
	}
	split := in.HasSplit()
	pods = slices.DeleteFunc(pods, func(p nodeinstall.Pod) bool {
		isOld := split && p.Elsewhere || slices.ContainsFunc(unmeasured, func(c nriplugin.Container) bool { return c.Namespace == p.Namespace && c.Pod == p.Name })
		return !p.Running || !isOld
	})
	const old = ". These pods are older than the change, which reaches them only when they are made anew"
	if len(pods) == 0 {
		return ""
	} else if !replace {
		return old + " (rollout.replacePods does that): " + nameAll(pods)
	}
	api, _ := in.APIServer(ctx) //nolint:errcheck // then its pods are refused
	plan := planReplacement(ctx, api, pods)
	if err := errors.Join(h.evict(ctx, in, api, plan.evicted), in.Restart(ctx, plan.restarted)); err != nil {
		return ". Replacing the older pods has failed: " + err.Error()
	}
	h.note(plan)
	if len(plan.refused) > 0 {
		return old + ": " + nameAll(plan.refused)
	}
	return ""
}

func (h *host) finish(ctx context.Context, interrupted bool) (replaced string, err error) {
	if len(h.restarted) > 0 {
		replaced = ". Pods that were made anew: " + nameAll(h.restarted)
	}
	if err := h.restarts.Finish(ctx); err != nil || !h.cordoned && !interrupted {
		return replaced, err
	}
	in, _, err := h.installer()
	if err != nil {
		return replaced, err
	}
	return replaced, in.Check(ctx, "the node is not left cordoned", func(ctx context.Context) error {
		api, err := in.APIServer(ctx)
		if api == nil {
			return err
		}
		return api.Cordon(ctx, false)
	})
}
