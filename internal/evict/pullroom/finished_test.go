package pullroom

import (
	"context"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/snapshot"
)

// fastNode is a node on which the pull of the image "app" completes between two polls.
type fastNode struct {
	*node
	// size is 0 while the image is absent; guarded by mu.
	size                int64
	addedErr, removeErr error
	// old says that the image is not the pull's, and used that it gets a user after it has been measured.
	old, used bool
}

func (n *fastNode) start(t *testing.T, available, unused int64, change func(*Parts)) {
	n.node = start(t, available, unused, nil, func(p *Parts) {
		if p.NewImages = n; change != nil {
			change(p)
		}
	})
}

func (n *fastNode) Added(context.Context, string, time.Time, control.PullDisk) (int64, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.old {
		return 0, nil
	}
	return n.size * mib, n.addedErr
}

func (n *fastNode) Remove(context.Context, string, time.Time) (bool, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.used || n.removeErr != nil {
		return false, n.removeErr
	}
	n.available, n.size = n.available+n.size, 0
	return true, nil
}

// pullAtOnce says how a pod's pull ended: pulled, refused or failed. Meanwhile others take some of the disk too.
func (n *fastNode) pullAtOnce(pod string, takes, others int64) string {
	request, err := proto.Marshal(&runtimeapi.PullImageRequest{
		Image:         &runtimeapi.ImageSpec{Image: "app"},
		SandboxConfig: &runtimeapi.PodSandboxConfig{Metadata: &runtimeapi.PodSandboxMetadata{Name: pod, Uid: pod}},
	})
	if err != nil {
		n.t.Error(err)
	}
	abort := make(chan error, 1)
	ended, err := n.Hold(n.t.Context(), request, abort)
	if err != nil {
		return "refused"
	}
	<-time.After(step / 2)
	n.mu.Lock()
	n.available, n.size = n.available+n.size-takes-others, takes
	n.mu.Unlock()
	if ended(); len(abort) > 0 {
		return "failed"
	}
	return "pulled"
}

func TestFinishedPull(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, pod             string
		takes, others, unused int64
		node                  fastNode
		change                func(*Parts)
		want                  string
	}{
		{name: "just below the threshold", takes: 101, want: "failed"},
		{name: "at the threshold", takes: 100, want: "pulled"},
		{name: "too little garbage", takes: 150, unused: 49, want: "failed"},
		{name: "enough garbage", takes: 150, unused: 50, want: "pulled"},
		{name: "the kubelet's garbage", takes: 150, change: left(50), want: "pulled"},
		{name: "other pods hold too little", takes: 150, change: held(49, nil), want: "failed"},
		{name: "other pods hold the room", takes: 150, change: held(50, nil), want: "pulled"},
		{name: "what they hold is unknown", takes: 150, change: held(0, os.ErrInvalid), want: "pulled"},
		{name: "a soft threshold", takes: 90, change: soft(150), want: "pulled"},
		{name: "something else fills the disk", takes: 20, others: 90, want: "pulled"},
		{name: "a critical pod", pod: "critical", takes: 150, want: "pulled"},
		{name: "paused", takes: 150, change: func(p *Parts) { p.Acts = func() bool { return false } }, want: "pulled"},
		{name: "an old image", takes: 150, node: fastNode{old: true}, want: "pulled"},
		{name: "used meanwhile", takes: 150, node: fastNode{used: true}, want: "pulled"},
		{name: "measuring fails", takes: 150, node: fastNode{addedErr: os.ErrInvalid}, want: "pulled"},
		{name: "removing fails", takes: 150, node: fastNode{removeErr: os.ErrInvalid}, want: "pulled"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				n := &tc.node
				n.start(t, 200, tc.unused, tc.change)
				began := time.Now()
				got := n.pullAtOnce(tc.pod, tc.takes, tc.others)
				if took := time.Since(began); got != tc.want || (n.size > 0) != (got == "pulled") || took > time.Second {
					t.Errorf("%s after %s with %d MiB of the image left, want %s", got, took, n.size, tc.want)
				}
				if <-time.After(time.Second); n.Relieving() {
					t.Error("the kubelet still has to wait")
				}
			})
		})
	}
}

func TestFinishedPullsOfOneImageAllFail(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var n fastNode
		n.start(t, 200, 0, nil)
		var pulls sync.WaitGroup
		for _, pod := range []string{"a", "b", "c"} {
			pulls.Go(func() {
				if got := n.pullAtOnce(pod, 150, 0); got != "failed" {
					t.Errorf("%s: %s, want failed", pod, got)
				}
			})
		}
		if pulls.Wait(); n.size > 0 {
			t.Error("the image stays")
		}
	})
}

// slowDiscards take five seconds.
type slowDiscards struct{ Runtime }

func (s slowDiscards) DiscardPull(ctx context.Context, p snapshot.Pull) error {
	<-time.After(5 * time.Second)
	return s.Runtime.DiscardPull(ctx, p)
}

// The kubelet would find the image as soon as the call has failed, and start the pod on a disk that stays short.
func TestAPullThatCompletesAsItIsCancelled(t *testing.T) {
	t.Parallel()
	for _, needed := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			n := fastNode{size: 1}
			n.start(t, 200, 0, func(p *Parts) { p.Runtime = slowDiscards{p.Runtime} })
			if needed {
				time.AfterFunc(3*time.Second, func() { n.pullAtOnce("critical", 1, 0) })
			}
			got := n.pull(image{name: "app", download: 10, takes: 150})
			n.mu.Lock()
			defer n.mu.Unlock()
			if got != "cancelled" || n.size > 0 != needed {
				t.Errorf("needed by a critical pod %t: %s, and %d MiB of the image are there", needed, got, n.size)
			}
		})
	}
}
