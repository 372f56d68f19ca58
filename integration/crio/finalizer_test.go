package crio

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/engine"
	knode "github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/lab/kube"
	"github.com/cleave-cri/cleave/lab/wait"
)

// TestTheNodesMarkAndAFinalizer: an annotation of the node pauses evictions, read with the
// kubelet's own identity. A pod whose object is kept by a finalizer is evicted, and the eviction
// ends when its containers are dead. The owner's next pod is sent back before it starts.
func TestTheNodesMarkAndAFinalizer(t *testing.T) {
	settings := eviction(map[string]string{"nodefs.available": "89%"})
	settings["evictionPressureTransitionPeriod"] = "2m" // within which the next pod would fill the disk again
	c := start(t, options{mode: config.ModeCRI, settings: settings, containersBytes: 20 << 30, cleave: func(cfg *config.Config) {
		cfg.Reclaim.Enabled, cfg.Reclaim.Evict, cfg.Kube.Events = true, true, true
	}})
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	for _, mark := range []string{`"true"`, "null"} {
		patch := fmt.Sprintf(`{"metadata":{"annotations":{%q:%s}}}`, knode.PauseKey, mark)
		if _, err := c.plane.Client().CoreV1().Nodes().Patch(ctx, kube.NodeName, types.MergePatchType, []byte(patch), metav1.PatchOptions{}); err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		wait.Eventually(ctx, t, "cleave knows of the mark "+mark, func() error {
			s, err := c.node.Cleave.Status(ctx)
			if err == nil && strings.Contains(s.Reclaim.Paused, "annotation "+knode.PauseKey) != (mark != "null") {
				err = fmt.Errorf("it says %q", s.Reclaim.Paused)
			}
			return err
		})
		t.Logf("the mark %s was known after %s", mark, time.Since(began).Round(10*time.Millisecond))
	}
	// No controller turns the condition into the taint here, and no scheduler heeds that.
	taint := fmt.Appendf(nil, `{"spec":{"taints":[{"key":%q,"effect":"NoSchedule"}]}}`, corev1.TaintNodeDiskPressure)
	if _, err := c.plane.Client().CoreV1().Nodes().Patch(ctx, kube.NodeName, types.MergePatchType, taint, metav1.PatchOptions{}); err != nil {
		t.Fatal(err)
	}
	writer := script("writer", `fallocate -l 850M /base; while [ ! -e /go ]; do sleep 0.1; done
		while true; do dd if=/dev/zero bs=1M count=10 2>/dev/null >>/f; sleep 1; done`)
	writer.ReplicaSet, writer.Once = "thumbs", false // it restarts, so an eviction deletes it
	if _, err := c.plane.Run(ctx, writer); err != nil {
		t.Fatal(err)
	}
	hold := func(finalizers string) {
		if _, err := c.plane.Client().CoreV1().Pods(kube.Namespace).Patch(ctx, "writer", types.MergePatchType, []byte(`{"metadata":{"finalizers":`+finalizers+`}}`), metav1.PatchOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	hold(`["example.org/held"]`)
	wait.Eventually(ctx, t, "cleave decides", func() error {
		s, err := c.node.Cleave.Status(ctx)
		if err == nil && (s.Reclaim.LookedAt == nil || s.Reclaim.Problem != "" || s.Reclaim.Outcome != engine.Calm) {
			err = fmt.Errorf("its status is %+v", s.Reclaim)
		}
		return err
	})
	if _, err := c.plane.Exec(ctx, "writer", "touch", "/go"); err != nil {
		t.Fatal(err)
	}
	next := script("next", "sleep 100000")
	next.ReplicaSet = writer.ReplicaSet
	_, err := c.plane.WaitPod(ctx, "writer", "be evicted", func(p *corev1.Pod) bool { return p.DeletionTimestamp != nil })
	if err := errors.Join(err, c.plane.Create(ctx, next)); err != nil {
		t.Fatal(err)
	}
	var terminating time.Time
	wait.Eventually(ctx, t, "the eviction is over", func() error {
		s, err := c.node.Cleave.Status(ctx)
		switch {
		case err != nil:
			return err
		case s.Reclaim.Counts.Evicted == 0 && len(s.Reclaim.Leaving) == 0:
			return errors.New("it has not begun")
		case terminating.IsZero():
			terminating = time.Now()
		}
		if len(s.Reclaim.Leaving) > 0 || s.Reclaim.Outcome != engine.Calm {
			return fmt.Errorf("%s is on its way, and it says %s", s.Reclaim.Leaving, s.Reclaim.Outcome)
		}
		if s.Reclaim.Counts.EvictionsFailed > 0 || s.Reclaim.Counts.Evicted != 1 {
			t.Errorf("counted %+v", s.Reclaim.Counts)
		}
		return nil
	})
	if took := time.Since(terminating); took > 30*time.Second {
		t.Errorf("the eviction took %s", took)
	} else {
		t.Logf("the eviction took %s", took.Round(100*time.Millisecond))
	}
	p, err := c.plane.Pod(ctx, "writer")
	if err != nil || p.DeletionTimestamp == nil || p.Status.Phase != corev1.PodFailed && p.Status.Phase != corev1.PodSucceeded {
		t.Errorf("its object is to be there still: %+v, %v", p, err)
	}
	hold("null")
	wait.Eventually(ctx, t, "the owner's next pod is gone", func() error {
		p, err := c.plane.Client().CoreV1().Pods(kube.Namespace).Get(ctx, next.Name, metav1.GetOptions{})
		if err == nil && p.Status.Phase == corev1.PodRunning {
			t.Fatal("the owner's next pod has started")
		}
		if apierrors.IsNotFound(err) {
			return nil
		}
		return cmp.Or(err, errors.New("it is still there"))
	})
}
