package evict

import (
	"testing"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

func TestWhosePullsAreNeverStopped(t *testing.T) {
	t.Parallel()
	pods := kube.Merge(kube.Snapshot{Source: "test", AsOf: time.Now(), Pods: []*kube.Pod{
		{UID: "plain", Name: "plain"}, {UID: "critical", Name: "critical", Priority: new(engine.SystemCritical)}, {UID: "static", Name: "static", Static: true},
	}})
	for name, want := range map[string]bool{"": false, "plain": false, "critical": true, "static": true, "unknown": true} {
		if got := exempt(pods, &runtimeapi.PodSandboxConfig{Metadata: &runtimeapi.PodSandboxMetadata{Uid: name, Name: name}}); got != want {
			t.Errorf("pod %q: %t", name, got)
		}
	}
}

// A pull is not refused for the space of an image that only dead containers hold.
func TestHeldByDead(t *testing.T) {
	t.Parallel()
	image := func(bytes int64, pinned bool, users ...inventory.User) inventory.Image {
		return inventory.Image{Pinned: pinned, Users: users, Nominal: inventory.Amount{PerFilesystem: []inventory.Figure{{Filesystem: "8:1", Bytes: bytes}, {Filesystem: "8:2", Bytes: 999}}}}
	}
	dead, running := inventory.User{ID: "dead"}, inventory.User{ID: "running"}
	images := []inventory.Image{image(1, false, dead), image(2, false, dead, running), image(4, true, dead), image(8, false)}
	if got := heldByDead(images, []record.Item{{ID: "dead"}}, "8:1"); got != 1 {
		t.Errorf("%d bytes, want 1", got)
	}
}
