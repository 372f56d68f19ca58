package evict

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

const (
	// kubeletMinimumGrace is the grace period that the kubelet gives to every container, in seconds
	// (pkg/kubelet/kuberuntime, minimumGracePeriodInSeconds).
	kubeletMinimumGrace = 2
	// killWait is how long a pod may go on after its containers were killed before it is deleted: one
	// whose main container has not started does not fail by that.
	killWait = 15 * time.Second
)

// Runtime acts on the containers of a pod, which it finds by the pod's UID.
type Runtime interface {
	// Runs says whether any of them runs.
	Runs(ctx context.Context, uid string) (bool, error)
	// Stop stops those that run, and waits until they have exited. With 0 they get only SIGKILL.
	Stop(ctx context.Context, uid string, graceSeconds int64) error
	// Remove removes those that have exited, with their writable layers and logs.
	Remove(ctx context.Context, uid string) error
}

// kills says whether the pod's containers are killed, and not asked to exit. A pod that can complete
// would succeed if they exited with 0, with its work undone: only the kubelet can overrule that.
func (a *attempt) kills() bool {
	policy := a.order.Pod.RestartPolicy
	return a.o.Runtime != nil && (policy == corev1.RestartPolicyNever || policy == corev1.RestartPolicyOnFailure)
}

// fails says whether the pod fails when its containers are killed, so that it need not be deleted.
func (a *attempt) fails() bool {
	return a.kills() && a.order.Pod.RestartPolicy == corev1.RestartPolicyNever
}

// kill evicts a pod that can complete. The eviction is accepted if the pod stays; otherwise its
// containers are dead, and it still has to be deleted.
func (a *attempt) kill(ctx context.Context) error {
	p := &a.order.Pod
	if a.direct == "" {
		if err := a.failure(ByEviction, a.api.MayEvictPod(ctx, p.Namespace, p.Name, p.APIUID, a.out.GraceSeconds)); err != nil {
			return err
		}
	}
	if a.fails() {
		// Its status lags: it may have completed, or the kubelet may have evicted it.
		switch runs, err := a.o.Runtime.Runs(ctx, p.UID); {
		case err != nil:
			return fmt.Errorf("%w: %w", ErrUnknown, err)
		case !runs:
			return fmt.Errorf("%w: none of its containers runs", ErrNotThis)
		}
		err := a.api.MarkPod(ctx, p.Namespace, p.Name, p.APIUID, a.order.Message, true)
		if err == nil {
			a.accepted(ByKill) // finish kills them
			return nil
		}
		if !rejected(err) {
			return fmt.Errorf("%w: %w", ErrUnreachable, err)
		}
	}
	if err := a.o.Runtime.Stop(ctx, p.UID, 0); err != nil {
		return fmt.Errorf("kill its containers: %w", err)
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
func (a *attempt) finish(ctx context.Context, since time.Time) error {
	p := &a.order.Pod
	if err := a.o.Runtime.Stop(ctx, p.UID, 0); err != nil {
		return fmt.Errorf("kill its containers: %w", err)
	}
	if time.Since(since) < killWait {
		return nil
	}
	if err := a.api.DeletePod(ctx, p.Namespace, p.Name, p.APIUID, a.out.GraceSeconds); err != nil {
		return fmt.Errorf("delete it: %w", err)
	}
	a.out.Way, a.out.Why = ByDeletion, fmt.Sprintf("it had not failed %s after its containers were killed", killWait)
	return nil
}
