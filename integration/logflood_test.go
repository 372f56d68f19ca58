package integration

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/internal/node/owners"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/pod"
)

// TestALogThatFloodsIsMeasuredAheadOfItsTurn: the period is longer than the test, so only the length
// of the log can tell cleave that the folder has to be measured again.
func TestALogThatFloodsIsMeasuredAheadOfItsTurn(t *testing.T) {
	t.Parallel()
	need.Long(t)
	var k kubeletFolder
	n := startNode(t, node.Options{
		Disks: []disk.Spec{{Name: "node", SizeBytes: 2 << 30}, {Name: "images", SizeBytes: 400 << 20}}, Runtime: onImagesDisk,
		Configure: func(c *config.Config, disks map[string]*disk.Disk) {
			k = kubeletFolder{root: filepath.Join(disks["node"].Path(), "kubelet"), logs: filepath.Join(disks["node"].Path(), "logs"), uid: "0123-4567"}
			c.Filesystems.NodeFS, c.Filesystems.Logs, c.Measure.Period = k.root, k.logs, patience+time.Second
			write(t, filepath.Join(k.root, "pods", k.uid, "etc-hosts"), 300)
		},
	})
	ctx := bounded(t)
	if err := n.Cleave.Stop(ctx); err != nil {
		t.Fatal(err)
	}
	direct := testnode.Dial(t, n.Runtime.Endpoint())
	testnode.Pull(ctx, t, direct, node.BusyboxImage)
	spec := n.PodSpec("quiet")
	spec.UID = k.uid
	if _, err := testnode.Sandbox(ctx, t, direct, spec).Start(ctx, pod.ContainerSpec{Name: "writer", Image: node.BusyboxImage, Command: []string{"/bin/sleep", "1000"}}); err != nil {
		t.Fatal(err)
	}
	log := filepath.Join(k.podLogs("quiet"), "writer", "0.log")
	write(t, log, 100)
	<-time.After(31 * time.Second) // a younger container counts as a writer, whatever it does
	if err := n.Cleave.Start(ctx); err != nil {
		t.Fatal(err)
	}
	measured := func(least int64) (string, bool) {
		u, err := n.Cleave.Usage(ctx)
		logs := partsOf(u, string(owners.Pod), k.uid, owners.ContainerLogs("writer"))
		return fmt.Sprintf("%+v, %v", logs, err), len(logs) == 1 && logs[0].Figure != nil && logs[0].Figure.Bytes >= least
	}
	eventually(ctx, t, "the quiet log's figure", func() (string, bool) { return measured(0) })
	const burst = 2 << 20
	var last time.Time
	eventually(ctx, t, "the flooded log's figure", func() (string, bool) {
		if time.Since(last) >= time.Second {
			appendTo(t, log, burst)
			last = time.Now()
		}
		return measured(burst)
	})
}

func appendTo(t *testing.T, path string, bytes int) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		t.Fatal(err)
	}
	_, err = f.Write(make([]byte, bytes))
	if err := errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
}
