package evict

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/kube"
)

const (
	// kubeletMinimumGrace is the grace period that the kubelet gives to every container, in seconds
	// (pkg/kubelet/kuberuntime, minimumGracePeriodInSeconds).
	kubeletMinimumGrace = 2
	// killWait is how long a pod may be Pending after its containers were killed before it is
	// deleted: the death of a sidecar does not fail it. A Running pod fails, however slow the kubelet.
	killWait = 15 * time.Second
)

// Runtime acts on the containers of a pod, which it finds by the pod's UID.
type Runtime interface {
	// Runs says whether any of them runs.
	Runs(ctx context.Context, uid string) (bool, error)
	// Stop stops those that run, and waits until they have exited. With 0 they get only SIGKILL,
	// and are not restarted until the pod can have been deleted.
	Stop(ctx context.Context, uid string, graceSeconds int64) error
	// Succeeded says that the latest instance of one of them is known to have exited with 0.
	Succeeded(ctx context.Context, uid, container string) bool
	// Remove removes those that have exited, with their writable layers and logs.
	Remove(ctx context.Context, uid string) error
}

// canComplete says whether the pod would succeed, with its work undone, if its containers exited
// with 0. Only the kubelet can overrule that, so they are killed, and not asked to exit.
func (a *attempt) canComplete() bool { return a.completes(a.order.Pod.RestartPolicy) }

// completed says that a pod has done its work. One that always restarts may also end as Succeeded, when it is deleted.
func (a *attempt) completed(p *kube.Pod) bool {
	return p.Phase == "Succeeded" && a.completes(p.RestartPolicy)
}

func (a *attempt) completes(policy corev1.RestartPolicy) bool {
	return a.o.Runtime != nil && (policy == corev1.RestartPolicyNever || policy == corev1.RestartPolicyOnFailure)
}

// markOrKill begins to evict a pod that can complete. If its object can be kept it is marked, the
// eviction is accepted, and finish does the rest. Otherwise its containers are killed, and it still
// has to be deleted.
func (a *attempt) markOrKill(ctx context.Context) error {
	p := &a.order.Pod
	if p.RestartPolicy == corev1.RestartPolicyNever {
		if err := a.mark(ctx); err != nil || a.out.Way != "" {
			return err
		}
		// It is not kept after all, and its own reservation may stand in the way of its eviction.
		if a.reserved && refused(a.api.MayEvictPod(ctx, p.Namespace, p.Name, p.APIUID, a.out.GraceSeconds)) {
			if err := a.permitDeletion(ctx); err != nil {
				return err
			}
		}
	}
	return a.kill(ctx)
}

// errCompleted says that a pod has done its work before it could be killed.
var errCompleted = fmt.Errorf("%w: it has completed", ErrNotThis)

// kill kills the pod's containers. Their exit codes show whether it has completed, seconds before its phase does.
func (a *attempt) kill(ctx context.Context) error {
	p := &a.order.Pod
	if err := a.o.Runtime.Stop(ctx, p.UID, 0); err != nil {
		return fmt.Errorf("kill its containers: %w", err)
	}
	unfinished := func(c engine.Container) bool { return !a.o.Runtime.Succeeded(ctx, p.UID, c.Name) }
	if len(p.Containers) > 0 && !slices.ContainsFunc(p.Containers, unfinished) {
		return errCompleted
	}
	return nil
}

// mark marks a pod as evicted, if that is allowed and it has a container whose death fails it.
func (a *attempt) mark(ctx context.Context) error {
	p := &a.order.Pod
	switch runs, err := a.o.Runtime.Runs(ctx, p.UID); {
	case err != nil:
		return fmt.Errorf("%w: %w", ErrUnknown, err)
	case !runs && p.Phase == "Pending":
		return nil
	case !runs: // its status lags: it has completed, or the kubelet has evicted it
		return fmt.Errorf("%w: none of its containers runs", ErrNotThis)
	}
	switch err := a.api.MarkPod(ctx, p.Namespace, p.Name, p.APIUID, a.order.Message, true); {
	case err == nil:
		a.accepted(ByKill)
	case !rejected(err):
		return fmt.Errorf("%w: %w", ErrUnreachable, err)
	}
	return nil
}

// rejected says whether the API server has refused a request that it would refuse again.
func rejected(err error) bool {
	var status apierrors.APIStatus
	if !errors.As(err, &status) {
		return false
	}
	code := status.Status().Code
	return code == http.StatusBadRequest || code == http.StatusForbidden || code == http.StatusNotFound || code == http.StatusUnprocessableEntity
}

// finish takes the next step for a pod that is marked as evicted and has not failed yet. It is
// repeated, because a container may start meanwhile.
func (a *attempt) finish(ctx context.Context, phase string, since time.Time) error {
	p := &a.order.Pod
	if err := a.kill(ctx); err != nil {
		return err
	}
	if phase != "Pending" || time.Since(since) < killWait {
		return nil
	}
	if err := a.api.DeletePod(ctx, p.Namespace, p.Name, p.APIUID, a.out.GraceSeconds); err != nil {
		return fmt.Errorf("delete it: %w", err)
	}
	a.out.Way, a.out.Why = ByDeletion, fmt.Sprintf("it was still Pending %s after its containers were killed", killWait)
	return nil
}
