package crio

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/integration/testnode"
	knode "github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/lab/kube"
	"github.com/cleave-cri/cleave/lab/wait"
)

// TestTheNodesMarkAndAFinalizer: an annotation of the node pauses evictions, read with the
// kubelet's own identity. A pod whose object is kept by a finalizer is evicted, and the eviction
// ends when its containers are dead. The owner's next pod is sent back before it starts.
func TestTheNodesMarkAndAFinalizer(t *testing.T) {
	c := startForReplacements(t)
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
	c.runReplacedWriter(ctx, t)
	hold := func(finalizers string) {
		if _, err := c.plane.Client().CoreV1().Pods(kube.Namespace).Patch(ctx, "writer", types.MergePatchType, []byte(`{"metadata":{"finalizers":`+finalizers+`}}`), metav1.PatchOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	hold(`["example.org/held"]`)
	c.awaitWritersEviction(ctx, t)
	testnode.Must(t, c.plane.Create(ctx, replacement()))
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
	c.awaitSentBack(ctx, t)
}
