package crio

import (
	"context"
	"fmt"
	"testing"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/kube/report"
)

// The kubelet calls containerd itself, so only it may delete the unused image. The writer stays while that would end the
// shortage, and goes as soon as it would not.
func TestEvictionBesideAnImageThatOnlyTheKubeletMayDelete(t *testing.T) {
	settings := eviction(map[string]string{"nodefs.available": "50%"})
	c := start(t, options{direct: true, overlayfs: true, mode: config.ModeCRI, settings: settings, cleave: func(cfg *config.Config) {
		cfg.Reclaim.Enabled, cfg.Reclaim.Evict = true, true
	}})
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	client := testnode.Dial(t, c.node.Runtime.Endpoint())
	c.fillImages(ctx, t, client, "old", 1)
	if _, err := c.plane.Run(ctx, innocent()); err != nil {
		t.Fatal(err)
	}
	writer, err := c.plane.Run(ctx, script("writer", "sleep 100000"))
	if err != nil {
		t.Fatal(err)
	}
	cross := func(mebibytes int) {
		t.Helper()
		take := fmt.Sprintf(`set -- $(stat -f -c '%%a %%b %%S' /); fallocate -l $((($1 - $2/2) * $3 + (%[1]d<<20))) /%[1]d`, mebibytes)
		id := writer.Status.ContainerStatuses[0].ContainerID[len("containerd://"):]
		if _, err := client.Runtime.ExecSync(ctx, &runtimeapi.ExecSyncRequest{ContainerId: id, Cmd: []string{"sh", "-c", take}}); err != nil {
			t.Log(err) // the eviction may have come before the answer
		}
	}
	testnode.Prints(ctx, t, c.node.Cleave, "Reclaim: no deletion or eviction is due yet", "status", "--all")
	resume := c.freezeKubelet(ctx, t) // so that all of it happens between two of its passes
	defer resume()

	cross(20)
	testnode.Prints(ctx, t, c.node.Cleave, "no pod is evicted yet: the kubelet can end the shortage by deleting images", "status")
	testnode.Prints(ctx, t, c.node.Cleave, "none deleted: the kubelet is restarting or does not use cleave", "timeline")
	if s, err := c.node.Cleave.Status(ctx); err != nil || s.Reclaim.Counts.Evicted > 0 || len(s.Reclaim.Leaving) > 0 {
		t.Fatalf("while the image is enough: %+v, %v", s.Reclaim, err)
	}

	cross(300)
	c.event(ctx, t, report.Evicted, "writer")
	if left, err := c.unusedImages(ctx, client); err != nil || left != 1 {
		t.Errorf("%d unused images are left: %v", left, err)
	}
	resume()
	if _, err := c.plane.WaitPod(ctx, "writer", "be evicted", evicted); err != nil {
		t.Error(err)
	}
}
