package kube

import (
	"context"
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

const (
	// DisruptionReason is the reason of the condition DisruptionTarget where cleave sets it.
	DisruptionReason = "EvictionByCleave"
	// EvictedKey is the annotation with the time at which cleave evicted a pod that stays.
	EvictedKey = "cleave-cri.github.io/evicted"
)

// EvictPod evicts the pod with that UID and no other. The API server checks the pod's disruption
// budgets. graceSeconds must be at least 1: with 0 the API server would remove the pod at once,
// while its containers still run.
func (c *Client) EvictPod(ctx context.Context, namespace, name, uid string, graceSeconds int64) error {
	return c.evict(ctx, namespace, name, deleteOptions(uid, graceSeconds))
}

// MayEvictPod is a dry run of EvictPod.
func (c *Client) MayEvictPod(ctx context.Context, namespace, name, uid string, graceSeconds int64) error {
	return c.evict(ctx, namespace, name, dryRun(deleteOptions(uid, graceSeconds)))
}

// ReserveDisruption charges a pod's disruption budget as an eviction does, and leaves the pod as it
// is. Its errors are those of EvictPod. The budget counts the pod as disrupted for two minutes, and
// by its readiness after that (pkg/controller/disruption, DeletionTimeout).
//
// Kubernetes has no call for this, and a node may not write budgets. So this is an eviction whose
// preconditions can't be met: the API server checks them after it has charged the budget
// (pkg/registry/core/pod/storage/eviction.go). Call MayEvictPod first, which checks the pod's UID
// and does not depend on that order.
func (c *Client) ReserveDisruption(ctx context.Context, namespace, name string) error {
	o := deleteOptions("cleave-reserves-a-disruption", 1)
	// Without a version the API server retries for 10 s if the pod is Pending.
	o.Preconditions.ResourceVersion = new("1")
	err := c.evict(ctx, namespace, name, o)
	if status, ok := errors.AsType[*apierrors.StatusError](err); ok && apierrors.IsConflict(err) {
		// A conflict over the budget itself has charged nothing.
		if about := status.ErrStatus.Details; about == nil || about.Group != policyv1.GroupName {
			return nil
		}
	}
	return err
}

func (c *Client) evict(ctx context.Context, namespace, name string, o *metav1.DeleteOptions) error {
	body := policyv1.Eviction{
		TypeMeta:      metav1.TypeMeta{APIVersion: "policy/v1", Kind: "Eviction"},
		ObjectMeta:    metav1.ObjectMeta{Name: name, Namespace: namespace},
		DeleteOptions: o,
	}
	return call(ctx, c.core.Post().Namespace(namespace).Resource("pods").Name(name).SubResource("eviction"), body, nil)
}

// DeletePod deletes the pod with that UID and no other, without a check of disruption budgets.
// graceSeconds is as for EvictPod.
func (c *Client) DeletePod(ctx context.Context, namespace, name, uid string, graceSeconds int64) error {
	return call(ctx, c.core.Delete().Namespace(namespace).Resource("pods").Name(name), deleteOptions(uid, graceSeconds), nil)
}

// MayDeletePod is a dry run of DeletePod.
func (c *Client) MayDeletePod(ctx context.Context, namespace, name, uid string, graceSeconds int64) error {
	return call(ctx, c.core.Delete().Namespace(namespace).Resource("pods").Name(name), dryRun(deleteOptions(uid, graceSeconds)), nil)
}

func dryRun(o *metav1.DeleteOptions) *metav1.DeleteOptions {
	o.DryRun = []string{metav1.DryRunAll}
	return o
}

func deleteOptions(uid string, graceSeconds int64) *metav1.DeleteOptions {
	id := types.UID(uid)
	graceSeconds = max(1, graceSeconds)
	return &metav1.DeleteOptions{
		TypeMeta:           metav1.TypeMeta{APIVersion: "v1", Kind: "DeleteOptions"},
		GracePeriodSeconds: &graceSeconds,
		Preconditions:      &metav1.Preconditions{UID: &id},
	}
}

// MarkPod gives the pod with that UID, and no other, the condition DisruptionTarget. A pod whose object
// is kept after its eviction also gets the reason Evicted and the message.
//
// It never sets the phase. The scheduler would give the pod's resources to another pod, which the
// kubelet would reject while this one is still being stopped.
func (c *Client) MarkPod(ctx context.Context, namespace, name, uid, message string, kept bool) error {
	now := metav1.Now()
	meta := map[string]any{"uid": uid}
	status := map[string]any{"conditions": []corev1.PodCondition{{
		Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Reason: DisruptionReason, Message: message, LastTransitionTime: now,
	}}}
	if kept {
		status["reason"], status["message"] = reasonEvicted, message
		// A new annotation makes the kubelet sync the pod, and so adopt the reason. Otherwise it
		// overwrites it with its cached status within 10 s (pkg/kubelet, generateAPIPodStatus).
		meta["annotations"] = map[string]string{EvictedKey: now.UTC().Format(time.RFC3339)}
	}
	body := map[string]any{"metadata": meta, "status": status}
	return call(ctx, c.core.Patch(types.StrategicMergePatchType).Namespace(namespace).Resource("pods").Name(name).SubResource("status"), body, nil)
}
