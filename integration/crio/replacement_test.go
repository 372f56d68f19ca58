package crio

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/kube"
	"github.com/cleave-cri/cleave/lab/wait"
)

// writersOwner is the ReplicaSet of the writer and of its replacement.
const writersOwner = "thumbs"

// startForReplacements makes a node whose disk the writer of [cluster.runReplacedWriter] fills slowly.
func startForReplacements(t *testing.T) *cluster {
	t.Helper()
	settings := eviction(map[string]string{"nodefs.available": "89%"})
	settings["evictionPressureTransitionPeriod"] = "2m" // within which the next pod would fill the disk again
	return start(t, options{mode: config.ModeCRI, settings: settings, containersBytes: 20 << 30, cleave: func(cfg *config.Config) {
		cfg.Reclaim.Enabled, cfg.Reclaim.Evict, cfg.Kube.Events = true, true, true
	}})
}

// runReplacedWriter starts a pod of a ReplicaSet, which waits to write.
func (c *cluster) runReplacedWriter(ctx context.Context, t *testing.T) {
	t.Helper()
	// No controller turns the condition into the taint here, and no scheduler heeds that.
	taint := fmt.Appendf(nil, `{"spec":{"taints":[{"key":%q,"effect":"NoSchedule"}]}}`, corev1.TaintNodeDiskPressure)
	if _, err := c.plane.Client().CoreV1().Nodes().Patch(ctx, kube.NodeName, types.MergePatchType, taint, metav1.PatchOptions{}); err != nil {
		t.Fatal(err)
	}
	writer := script("writer", `fallocate -l 850M /base; while [ ! -e /go ]; do sleep 0.1; done
		while true; do dd if=/dev/zero bs=1M count=10 2>/dev/null >>/f; sleep 1; done`)
	writer.ReplicaSet, writer.Once = writersOwner, false // it restarts, so an eviction deletes it
	if _, err := c.plane.Run(ctx, writer); err != nil {
		t.Fatal(err)
	}
}

// awaitWritersEviction lets the writer write until its eviction has begun.
func (c *cluster) awaitWritersEviction(ctx context.Context, t *testing.T) {
	t.Helper()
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
	_, err := c.plane.WaitPod(ctx, "writer", "be evicted", func(p *corev1.Pod) bool { return p.DeletionTimestamp != nil })
	testnode.Must(t, err)
}

// replacement is the next pod of the writer's owner.
func replacement() kube.PodSpec {
	next := script("next", "sleep 100000")
	next.ReplicaSet = writersOwner
	return next
}

// awaitSentBack waits until the replacement is gone. It must not run meanwhile.
func (c *cluster) awaitSentBack(ctx context.Context, t *testing.T) {
	t.Helper()
	wait.Eventually(ctx, t, "the owner's next pod is gone", func() error {
		p, err := c.plane.Client().CoreV1().Pods(kube.Namespace).Get(ctx, replacement().Name, metav1.GetOptions{})
		if err == nil && p.Status.Phase == corev1.PodRunning {
			t.Fatal("the owner's next pod has started")
		}
		if apierrors.IsNotFound(err) {
			return nil
		}
		return cmp.Or(err, errors.New("it is still there"))
	})
}
