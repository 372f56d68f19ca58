package integration

import (
	"fmt"
	"testing"

	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/node"
)

// GAP-32: while the containers' disk is short, removing a container through cleave returns when its
// space is free. containerd itself answers first and deletes with its next collection.
func TestGAP32_ARemovedContainersSpaceIsBack(t *testing.T) {
	t.Parallel()
	const mebibytes = 120
	n := startNode(t, node.Options{Disks: []disk.Spec{{Name: "images", SizeBytes: 300 << 20}, {Name: "containers", SizeBytes: 400 << 20}},
		Split: &node.SplitOptions{Images: "images", Containers: "containers"}})
	c := testnode.Dial(t, n.Cleave.Endpoint())
	ctx := bounded(t)
	available := func() int64 { return testnode.SpaceOf(t, n.Disks["containers"].Path()).AvailableBytes }
	fill := fmt.Sprintf("dd if=/dev/zero of=/f bs=1M count=%d && sync && touch /done; exec sleep 100000", mebibytes)
	var ids []string
	for i := range 3 { // with two of them the disk is short
		id := startWriter(ctx, t, n, c, fmt.Sprintf("writer-%d", i), fill)
		eventually(ctx, t, "the container has written", func() (string, bool) {
			out, err := c.Exec(ctx, id, "ls", "/done")
			return fmt.Sprint(out, err), err == nil
		})
		ids = append(ids, id)
		if i == 0 {
			continue
		}
		if _, err := n.Cleave.WaitMeasured(ctx); err != nil {
			t.Fatal(err)
		}
		before := available()
		if err := c.RemoveContainer(ctx, ids[0]); err != nil {
			t.Fatal(err)
		}
		if freed := available() - before; freed < mebibytes<<20*99/100 {
			t.Errorf("%d bytes were freed of %d MiB when the removal had ended", freed, mebibytes)
		}
		ids = ids[1:]
	}
}
