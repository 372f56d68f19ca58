package integration

import (
	"fmt"
	"testing"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/node"
)

// TestFirstFiguresOfAContainer: a container that writes 30 MiB after its start has that or no
// figure. containerd measures every 10 s, and would give the few KB from before that for as long.
func TestFirstFiguresOfAContainer(t *testing.T) {
	t.Parallel()
	need.Long(t)
	for name, o := range map[string]node.Options{
		"overlayfs": {},
		"split": {Disks: []disk.Spec{{Name: "images", SizeBytes: 300 << 20}, {Name: "containers", SizeBytes: 400 << 20}},
			Split: &node.SplitOptions{Images: "images", Containers: "containers"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o.Configure = func(c *config.Config, _ map[string]*disk.Disk) { c.Measure = config.Default().Measure }
			n := startNode(t, o)
			ctx := bounded(t)
			through := testnode.Dial(t, n.Cleave.Endpoint())
			const written = 30 << 20
			id := startWriter(ctx, t, n, through, "writer", "usleep 1500000; dd if=/dev/zero of=/big bs=1M count=30; touch /done; sleep 1000")
			eventually(ctx, t, "the writer", func() (string, bool) {
				_, err := through.Exec(ctx, id, "/bin/cat", "/done")
				return fmt.Sprint(err), err == nil
			})
			began, figures := time.Now(), 0
			tick := time.NewTicker(100 * time.Millisecond)
			defer tick.Stop()
			for time.Since(began) < 25*time.Second { // two rounds of containerd
				<-tick.C
				answer, err := runtimeapi.NewRuntimeServiceClient(through.Conn()).ContainerStats(ctx, &runtimeapi.ContainerStatsRequest{ContainerId: id})
				if err != nil {
					t.Fatal(err)
				}
				layer := answer.GetStats().GetWritableLayer()
				if layer == nil {
					continue
				}
				figures++
				// Measuring a layer that is being written takes a moment.
				if used, after := layer.GetUsedBytes().GetValue(), time.Since(began); used < written && after > 5*time.Second {
					t.Fatalf("%s after 30 MiB were written the figure is %d bytes, of %s", after, used, time.Unix(0, layer.GetTimestamp()))
				}
			}
			if figures == 0 {
				t.Error("there was no figure")
			}
		})
	}
}
