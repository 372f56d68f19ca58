package kube

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/kube/evict"
)

// onKill is a runtime that calls itself in place of killing a pod's containers.
type onKill func()

func (onKill) Runs(context.Context, string) (bool, error)     { return true, nil }
func (onKill) Succeeded(context.Context, string, string) bool { return false }
func (onKill) Remove(context.Context, string) error           { return nil }
func (kill onKill) Stop(context.Context, string, int64) error { kill(); return nil }

// failsEvicted shows an evicted pod as failed, as its kubelet would.
type failsEvicted struct{ *kube.Client }

func (f failsEvicted) Pod(ctx context.Context, namespace, name string) (*kube.Pod, error) {
	p, err := f.Client.Pod(ctx, namespace, name)
	if err == nil && (p.Marked || p.Terminating) {
		p.Phase = "Failed"
	}
	return p, err
}

// setStatus acts as the kubelet.
func (c *cluster) setStatus(t *testing.T, pod, status string) *corev1.Pod {
	t.Helper()
	p, err := c.admin.CoreV1().Pods("default").Patch(t.Context(), pod, types.MergePatchType, []byte(`{"status":`+status+`}`), metav1.PatchOptions{}, "status")
	must(t, err)
	return p
}

// testOneAllowance: one node kills a Job's pod, and before its kubelet has reported that, a second
// node wants to evict another pod of the same budget.
func (c *cluster) testOneAllowance(t *testing.T) {
	t.Parallel()
	first, second := c.full(t, "first-node"), c.full(t, "second-node")
	for _, policy := range []corev1.RestartPolicy{corev1.RestartPolicyNever, corev1.RestartPolicyOnFailure} {
		job := "job-" + strings.ToLower(string(policy))
		c.budget(t, job, job, 1)
		evictOn := func(node *kube.Client, killed func()) (*corev1.Pod, error) {
			name := job + "-" + node.Node()
			c.create(t, node.Node(), name, func(p *corev1.Pod) { p.Labels["name"], p.Spec.RestartPolicy = job, policy })
			pod, err := node.Pod(t.Context(), "default", name)
			must(t, err)
			_, result := evict.New(failsEvicted{node}, evict.Options{NoDirectDeletion: true, Runtime: onKill(sync.OnceFunc(killed))}).Evict(t.Context(), evict.Order{Pod: *pod})
			after, err := c.admin.CoreV1().Pods("default").Get(t.Context(), name, metav1.GetOptions{})
			must(t, err)
			return after, result
		}
		var spared *corev1.Pod
		var refusal error
		evicted, err := evictOn(first, func() {
			spared, refusal = evictOn(second, func() { t.Errorf("%s: both pods were killed", policy) })
		})
		if stays := evicted.DeletionTimestamp == nil; err != nil || !isTarget(evicted) || stays != (policy == corev1.RestartPolicyNever) {
			t.Errorf("%s: the first pod: %v\n%v", policy, err, evicted)
		}
		if !errors.Is(refusal, evict.ErrBudget) || isTarget(spared) || spared.DeletionTimestamp != nil {
			t.Errorf("%s: the second pod: %v\n%v", policy, refusal, spared)
		}
	}
}

func isTarget(p *corev1.Pod) bool {
	return slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool { return c.Type == corev1.DisruptionTarget })
}

// checkReservations: a reservation charges the budget of a ready pod, and changes no pod, whichever
// path the API server's eviction takes for it.
func (c *cluster) checkReservations(t *testing.T, client *kube.Client) {
	t.Helper()
	for name, status := range map[string]string{
		"ready": `{}`, "unready": `{"conditions":null}`, "pending": `{"phase":"Pending"}`, "failed": `{"phase":"Failed"}`,
	} {
		pod := "reserved-" + name
		c.create(t, client.Node(), pod)
		before := c.setStatus(t, pod, status)
		must(t, client.ReserveDisruption(t.Context(), "default", pod)) // without a budget
		c.budget(t, pod, pod, 1)
		must(t, client.ReserveDisruption(t.Context(), "default", pod))
		if after, err := c.admin.CoreV1().Pods("default").Get(t.Context(), pod, metav1.GetOptions{}); err != nil || after.ResourceVersion != before.ResourceVersion {
			t.Errorf("a %s pod was changed: %v\n%v", name, err, after)
		}
		budget, err := c.admin.PolicyV1().PodDisruptionBudgets("default").Get(t.Context(), pod, metav1.GetOptions{})
		must(t, err)
		if _, charged := budget.Status.DisruptedPods[pod]; charged != (name == "ready") {
			t.Errorf("the budget of a %s pod: %+v", name, budget.Status)
		}
	}
}
