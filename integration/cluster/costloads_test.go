package cluster_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/wait"
)

func (c costCluster) createPod(ctx context.Context, n *costNode, name string, command ...string) error {
	return create(ctx, c.Client.CoreV1().Pods("default"), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: n.name + "-" + name}, Spec: corev1.PodSpec{
		NodeName: n.name, HostNetwork: true, AutomountServiceAccountToken: new(false), RestartPolicy: corev1.RestartPolicyNever,
		Containers: []corev1.Container{{Name: "main", Image: kubeadm.Busybox, Command: command}},
	}})
}

func (c costCluster) podsIn(ctx context.Context, n *costNode, phase corev1.PodPhase) ([]corev1.Pod, error) {
	list, err := c.Client.CoreV1().Pods("default").List(ctx, metav1.ListOptions{ResourceVersion: "0", FieldSelector: "spec.nodeName=" + n.name + ",status.phase=" + string(phase)})
	if err != nil {
		return nil, err
	}
	return list.Items, nil
}

// startPods starts so many idle pods on each node, in step.
func (c costCluster) startPods(t *testing.T, nodes []*costNode, count int) {
	t.Helper()
	const atOnce = 10
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Minute)
	defer cancel()
	for from := 0; from < count; from += atOnce {
		to := min(from+atOnce, count)
		onEach(t, nodes, func(n *costNode) error {
			for i := from; i < to; i++ {
				create := func() error { return c.createPod(ctx, n, fmt.Sprint("idle-", i), "sleep", "86400") }
				if err := wait.Until(ctx, "a pod is created", create); err != nil {
					return err
				}
			}
			return wait.Poll(ctx, time.Second, nil, func() bool {
				running, err := c.podsIn(ctx, n, corev1.PodRunning)
				return err == nil && len(running) >= to
			})
		})
	}
}

func (c costCluster) pullImages(t *testing.T, nodes []*costNode) {
	t.Helper()
	images, err := image.Sharing(1, ciImages, 16<<10)
	must(t, err)
	for i, made := range images {
		_, err := c.Registry.Push(t.Context(), fmt.Sprintf("images.test/ci:%d", i+1), made)
		must(t, err)
	}
	onEach(t, nodes, func(n *costNode) error {
		_, err := n.Shell(t.Context(), fmt.Sprintf("for i in $(seq %d); do crictl pull images.test/ci:$i; done", ciImages))
		return err
	})
}

// churn starts a pod on each node each second, and deletes those that have ended. While one node is far behind, none gets a new
// pod: all have the same load. stop returns that, in pods a second.
func (c costCluster) churn(t *testing.T, nodes []*costNode) (stop func() float64) {
	t.Helper()
	const mostBehind = 20
	ctx, cancel := context.WithCancel(t.Context())
	made, began, deleted := 0, time.Now(), make([]map[string]bool, len(nodes))
	for i := range nodes {
		deleted[i] = map[string]bool{}
	}
	step := func() error {
		behind := false
		for i, n := range nodes {
			if err := c.deleteEnded(ctx, n, deleted[i]); err != nil {
				return err
			}
			behind = behind || made-len(deleted[i]) > mostBehind
		}
		if behind {
			return nil
		}
		made++
		for _, n := range nodes {
			if err := c.createPod(ctx, n, fmt.Sprint("job-", made), "true"); err != nil {
				return err
			}
		}
		return nil
	}
	var loop sync.WaitGroup
	loop.Go(func() {
		for tick := time.Tick(time.Second); ctx.Err() == nil; <-tick {
			if err := step(); err != nil && ctx.Err() == nil {
				t.Error(err)
				return
			}
		}
	})
	t.Cleanup(loop.Wait)
	return func() float64 {
		cancel()
		loop.Wait()
		for _, n := range nodes {
			if failed, err := c.podsIn(t.Context(), n, corev1.PodFailed); err != nil || len(failed) > 0 {
				t.Errorf("%d pods of %s have failed: %v", len(failed), n.name, err)
			}
		}
		return float64(made) / time.Since(began).Seconds()
	}
}

// deleteEnded deletes a node's pods that have succeeded, and adds their names to deleted.
func (c costCluster) deleteEnded(ctx context.Context, n *costNode, deleted map[string]bool) error {
	ended, err := c.podsIn(ctx, n, corev1.PodSucceeded)
	for _, p := range ended {
		if err == nil && !deleted[p.Name] {
			deleted[p.Name], err = true, c.Client.CoreV1().Pods("default").Delete(ctx, p.Name, metav1.DeleteOptions{})
		}
	}
	return err
}
