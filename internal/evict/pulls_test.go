package evict

import (
	"context"
	"testing"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/reclaim"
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
	if got, _ := heldBy(images, map[string]bool{"dead": true}, "8:1"); got != 1 {
		t.Errorf("%d bytes, want 1", got)
	}
}

// After a start only the kubelet may delete images.
func TestImagesLeftToTheKubeletAreRoomForAPull(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		images  int64
		unknown bool
	}{
		"of known size":   {100, false},
		"of unknown size": {garbage.Everything, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			left := control.LeftToKubeletError{Why: control.ErrTooEarly, Frees: max(tc.images, 500), Sure: tc.images}
			n := &loopNode{available: 50, planError: left}
			n.play(t, func() {
				p, on := &Pulls{loop: n.loop}, control.PullDisk{Signal: engine.ImageFSAvailable, Available: 900, Highest: 1000}
				room, err := p.reclaimable(n.t.Context(), on)
				if tc.unknown != (err != nil) || !tc.unknown && room != tc.images {
					t.Errorf("%d bytes are reclaimable: %v", room, err)
				}
				if freed, left, err := p.free(n.t.Context(), on, 150, ""); freed != 0 || left != room || tc.unknown != (err != nil) {
					t.Errorf("freed %d bytes: %v", freed, err)
				}
			})
		})
	}
}

// The controller may have deleted an image just before. An error would let a pull go on that does not fit.
func TestDeletingForAPullPlansAnew(t *testing.T) {
	t.Parallel()
	for stale, fails := range map[int]bool{mostReplans: false, mostReplans + 1: true} {
		tries := 0
		n := &loopNode{available: 50, images: gibs{"a": 1}, deleting: func(context.Context) error {
			if tries++; tries <= stale {
				return reclaim.ErrStalePlan
			}
			return nil
		}}
		n.play(t, func() {
			p := &Pulls{loop: n.loop, pictures: forgetful{}}
			freed, _, err := p.free(n.t.Context(), control.PullDisk{Signal: engine.ImageFSAvailable}, 1, "")
			if (err != nil) != fails || (freed == 0) != fails {
				t.Errorf("after %d outdated plans %d bytes are freed: %v", stale, freed, err)
			}
		})
	}
}

type forgetful struct{ reclaim.Pictures }

func (forgetful) Forget(context.Context) {}
