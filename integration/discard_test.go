package integration

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/agent/snapshotter"
	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/pod"
)

// TestDiscardedLayers: a node as on EKS, whose containerd keeps no compressed layers. When it is
// moved to the split snapshotter, the sandboxes' image is reported before anything changes, with
// advice that works, and the kubelet pulls what can't be unpacked again.
func TestDiscardedLayers(t *testing.T) {
	t.Parallel()
	binary := cleave.Path(t) // before the time limit starts
	n := prepareSplit(t, disk.Ext4)
	ctx := bounded(t)
	dropIn := n.discardLayers(ctx, t)
	const own = "registry.example/own:1"
	made, err := image.Busybox(ctx, image.Config{Files: map[string]string{"/own": "a layer that no other image has"}})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := n.Registry.Push(ctx, own, made); err != nil {
		t.Fatal(err)
	}
	n.pull(ctx, t, own)
	old, err := n.client.Run(ctx, n.PodSpec("old")) // which pulls the sandboxes' image
	if err != nil {
		t.Fatal(err)
	}
	if err := old.Remove(ctx); err != nil {
		t.Fatal(err)
	}
	n.collectWithout(ctx, t)

	peers, err := bin.Get(ctx, os.Stderr, "containerd", "ctr")
	if err != nil {
		t.Fatal(err)
	}
	n.localSandboxImage(ctx, t, peers[1])
	n.cleave(ctx, t, "snapshotter", "init")
	out, err := exec.CommandContext(ctx, binary, "containerd-config", "--write", "--config", n.file, "--containerd", peers[0],
		"--containerd-config", n.Runtime.ConfigFile()).CombinedOutput()
	_, advice, found := strings.Cut(string(out), "fetch them once more: ")
	if err == nil || !found {
		t.Fatalf("%v, %s: want the sandboxes' image named with the way out", err, out)
	}
	if _, err := os.Stat(filepath.Join(filepath.Dir(dropIn), "99-cleave-snapshotter.toml")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the drop-in is there: %v", err)
	}
	command := strings.Fields(advice)
	args := append([]string{"-a", n.Runtime.Socket()}, command[1:]...)
	if out, err := exec.CommandContext(ctx, peers[1], append(args, "--hosts-dir", filepath.Join(n.Run.Dir(), "certs"))...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %v: %s", args, err, out)
	}
	n.collectWithout(ctx, t) // the image stays

	n.moveOver(ctx, t, 0)
	c, err := n.Another(binary, "front", func(c *config.Config) { c.Snapshotter = n.cfg.Snapshotter })
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Start(ctx); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		if err := c.Stop(ctx); err != nil {
			t.Error(err)
		}
	})
	client := dial(t, c.Endpoint())
	present := func(conn runtimeapi.ImageServiceClient) bool {
		t.Helper()
		answer, err := conn.ImageStatus(ctx, &runtimeapi.ImageStatusRequest{Image: &runtimeapi.ImageSpec{Image: own}})
		if err != nil {
			t.Fatal(err)
		}
		return answer.GetImage() != nil
	}
	kubelet := runtimeapi.NewImageServiceClient(client.Conn())
	if !present(runtimeapi.NewImageServiceClient(n.client.Conn())) {
		t.Error("containerd itself calls the image absent: nothing is shown here")
	}
	eventually(ctx, t, "the kubelet has to pull", func() (string, bool) { return "present\n" + c.LogTail(20), !present(kubelet) })
	p, err := client.Run(ctx, n.PodSpec("new"))
	if err != nil {
		t.Fatalf("no sandbox after what was advised: %v", err)
	}
	spec := pod.ContainerSpec{Name: "c", Image: own, Command: []string{"sleep", "100000"}}
	if _, err := p.Start(ctx, spec); err == nil {
		t.Error("a container starts without a pull: nothing is shown here")
	}
	if _, err := client.Pull(ctx, own); err != nil {
		t.Fatal(err)
	}
	if !present(kubelet) {
		t.Error("absent after the pull")
	}
	spec.Name = "d"
	if _, err := p.Start(ctx, spec); err != nil {
		t.Error(err)
	}
}

// localSandboxImage tests the sandboxes' image of a node that imported it and discarded its layers:
// it can't be pulled, and importing it as advised restores them.
func (n *splitNode) localSandboxImage(ctx context.Context, t *testing.T, ctr string) {
	t.Helper()
	const name = "localhost/kubernetes/pause"
	made, err := image.Busybox(ctx, image.Config{Files: map[string]string{"/pause": "another layer"}})
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(n.Run.Dir(), "pause.tar")
	if err := image.Save(file, name+":latest", made); err != nil {
		t.Fatal(err)
	}
	run := func(args ...string) {
		t.Helper()
		if out, err := exec.CommandContext(ctx, ctr, append([]string{"-a", n.Runtime.Socket()}, args...)...).CombinedOutput(); err != nil {
			t.Fatalf("%v: %v: %s", args, err, out)
		}
	}
	run("-n", "k8s.io", "images", "import", "--local", "--discard-unpacked-layers", file)
	n.collectWithout(ctx, t)
	err = snapshotter.CheckSandboxImage(ctx, n.cfg, name)
	if !errors.Is(err, snapshotter.ErrSandboxImage) {
		t.Fatalf("got %v, want the image named", err)
	}
	_, advice, _ := strings.Cut(err.Error(), "from its file: ctr ")
	advice, _, _ = strings.Cut(advice, " (")
	run(strings.Fields(strings.Replace(advice, "FILE", file, 1))...)
	n.collectWithout(ctx, t)
	if err := snapshotter.CheckSandboxImage(ctx, n.cfg, name); err != nil {
		t.Errorf("after what was advised: %v", err)
	}
}

// discardLayers makes containerd keep no compressed layers, and returns the drop-in that says so.
func (n *splitNode) discardLayers(ctx context.Context, t *testing.T) string {
	t.Helper()
	dropIn := filepath.Join(n.Runtime.Dir(), "conf.d", "10-discard.toml")
	if err := os.MkdirAll(filepath.Dir(dropIn), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(dropIn, []byte("version = 3\n[plugins.'io.containerd.cri.v1.images']\ndiscard_unpacked_layers = true\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := n.Runtime.Restart(ctx); err != nil {
		t.Fatal(err)
	}
	return dropIn
}
