package status

import (
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/pod"
)

// TestOnlyAFullDiskFailsCallsForSpace: the words of ENOSPC count only when they are true, and then even though containerd has
// deleted the half-written layer.
func TestOnlyAFullDiskFailsCallsForSpace(t *testing.T) {
	t.Parallel()
	need.Long(t)
	n, ctx := startLaidOut(t, oneDisk), t.Context()
	fails := func(_ string, err error) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), "no space left on device") {
			t.Fatalf("the call has ended with %v", err)
		}
	}
	p, err := n.Client.Run(ctx, n.PodSpec("words"))
	testnode.Must(t, err)
	for _, words := range []string{"no space left on device", "write /var/lib/x: no space left on device"} {
		fails(p.Start(ctx, pod.ContainerSpec{Name: "main", Image: node.BusyboxImage, Command: []string{words}}))
		fails(n.Client.Pull(ctx, words))
	}
	large, err := image.Payload("model", []image.Layer{{Name: "weights", Bytes: 180 << 20}}) // the blob fits
	testnode.Must(t, err)
	_, err = n.Registry.Push(ctx, model, large)
	testnode.Must(t, err)
	fails(n.Client.Pull(ctx, model))
	n.prints(t, `FAILED \S+ PullImage: .*no space left.*\(1 such call since`, "status")
}
