package integration

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/internal/snapshotter"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/pod"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
)

// TestDiscardedLayers: a node as on EKS, whose containerd keeps no compressed layers. When it is
// moved to the split snapshotter or back, the images that would stop working are named before
// anything changes, with advice that works. The kubelet pulls the others again.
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
	n.Push(ctx, t, own, made)
	testnode.Pull(ctx, t, n.Client, own)
	old := testnode.Sandbox(ctx, t, n.Client, n.PodSpec("old")) // which pulls the sandboxes' image
	if err := old.Remove(ctx); err != nil {
		t.Fatal(err)
	}
	n.collectWithout(ctx, t)

	peers, err := bin.Get(ctx, os.Stderr, "containerd", "ctr")
	if err != nil {
		t.Fatal(err)
	}
	const built, localPause = "registry.example/built-here:1", "localhost/kubernetes/pause"
	builtFile, pauseFile := n.importDiscarding(ctx, t, built), n.importDiscarding(ctx, t, localPause+":latest")
	err = snapshotter.CheckImages(ctx, n.cfg, localPause)
	if !errors.Is(err, snapshotter.ErrImages) {
		t.Fatalf("got %v, want the images named", err)
	}
	n.follow(ctx, t, err.Error(), localPause+":latest is the sandbox image", pauseFile)
	observing := n.cfg
	observing.Mode = config.ModeObserve
	if err := snapshotter.CheckImages(ctx, observing, localPause); err == nil || !strings.Contains(err.Error(), own) {
		t.Errorf("in mode observe nothing makes the kubelet pull %s, but got %v", own, err)
	}

	n.cleave(ctx, t, "snapshotter", "init")
	configure := func(flags ...string) (string, error) {
		out, err := exec.CommandContext(ctx, binary, append([]string{"containerd-config", "--config", n.file, "--containerd", peers[0],
			"--containerd-config", n.Runtime.ConfigFile()}, flags...)...).CombinedOutput()
		return string(out), err
	}
	var said string
	for _, flags := range [][]string{nil, {"--write"}} {
		if said, err = configure(flags...); err == nil || !strings.Contains(said, built) || strings.Contains(said, own) || strings.Contains(said, localPause) {
			t.Fatalf("%v: %v, %s: want only the images that need help", flags, err, said)
		}
	}
	if _, err := os.Stat(filepath.Join(filepath.Dir(dropIn), "99-cleave-snapshotter.toml")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the drop-in is there: %v", err)
	}
	n.follow(ctx, t, said, "is the sandbox image", "--hosts-dir", filepath.Join(n.Run.Dir(), "certs"))
	n.follow(ctx, t, said, built, builtFile)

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
	client := testnode.Dial(t, c.Endpoint())
	present := func(conn runtimeapi.ImageServiceClient) bool {
		t.Helper()
		answer, err := conn.ImageStatus(ctx, &runtimeapi.ImageStatusRequest{Image: &runtimeapi.ImageSpec{Image: own}})
		if err != nil {
			t.Fatal(err)
		}
		return answer.GetImage() != nil
	}
	kubelet := runtimeapi.NewImageServiceClient(client.Conn())
	if !present(runtimeapi.NewImageServiceClient(n.Client.Conn())) {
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
	testnode.Pull(ctx, t, client, own)
	if !present(kubelet) {
		t.Error("absent after the pull")
	}
	spec.Name = "d"
	if _, err := p.Start(ctx, spec); err != nil {
		t.Error(err)
	}
	if _, err := p.Start(ctx, pod.ContainerSpec{Name: "e", Image: built, Command: spec.Command}); err != nil {
		t.Errorf("the image that was imported again: %v", err)
	}

	// The way back: only the split snapshotter has the layers of an image that was pulled since.
	const later = "registry.example/later:1"
	if made, err = image.Busybox(ctx, image.Config{Files: map[string]string{"/name": later}}); err != nil {
		t.Fatal(err)
	}
	n.Push(ctx, t, later, made)
	testnode.Pull(ctx, t, n.Client, later)
	n.collectWithout(ctx, t)
	if said, err = configure("--remove"); err == nil {
		t.Fatalf("the drop-in was removed: %s", said)
	}
	n.follow(ctx, t, said, later)
	if said, err = configure("--remove"); err != nil || !strings.Contains(said, "is removed") || strings.Contains(said, "could not check") {
		t.Errorf("after what was advised: %v, %s", err, said)
	}
}

// importDiscarding imports a new image without keeping its compressed layers, and returns its file.
func (n *splitNode) importDiscarding(ctx context.Context, t *testing.T, name string, flags ...string) string {
	t.Helper()
	made, err := image.Busybox(ctx, image.Config{Files: map[string]string{"/name": name}})
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "image.tar")
	if err := image.Save(file, name, made); err != nil {
		t.Fatal(err)
	}
	n.changeStore(ctx, t, slices.Concat([]string{"-n", "k8s.io", "images", "import", "--local", "--discard-unpacked-layers"}, flags, []string{file})...)
	return file
}

// follow runs the first command that cleave advises for an image; more replaces FILE or is added.
func (n *splitNode) follow(ctx context.Context, t *testing.T, said, about string, more ...string) {
	t.Helper()
	t.Log(said)
	_, advice, _ := strings.Cut(said, about)
	_, advice, found := strings.Cut(advice, ": ctr ")
	if !found {
		t.Fatalf("no command follows %q", about)
	}
	advice, _, _ = strings.Cut(advice, "\n")
	n.changeStore(ctx, t, append(strings.Fields(strings.TrimSuffix(advice, "FILE")), more...)...)
}

// changeStore runs ctr, and then containerd's garbage collection.
func (n *splitNode) changeStore(ctx context.Context, t *testing.T, args ...string) {
	t.Helper()
	ctr, err := bin.Path(ctx, "ctr")
	if err != nil {
		t.Fatal(err)
	}
	if out, err := exec.CommandContext(ctx, ctr, append([]string{"-a", n.Runtime.Socket()}, args...)...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %v: %s", args, err, out)
	}
	n.collectWithout(ctx, t)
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

// An uninstall removes the images in the list, so one that no registry has must neither be in it nor empty it.
func TestPullableImagesAreListedBesideALostOne(t *testing.T) {
	t.Parallel()
	n := prepareSplit(t, disk.Ext4)
	ctx := bounded(t)
	n.discardLayers(ctx, t)
	n.cleave(ctx, t, "snapshotter", "init")
	n.moveOver(ctx, t, 0)
	const pulled, built = "registry.example/pulled:1", "registry.example/built-here:1"
	made, err := image.Busybox(ctx, image.Config{Files: map[string]string{"/name": pulled}})
	testnode.Must(t, err)
	n.Push(ctx, t, pulled, made)
	testnode.Pull(ctx, t, n.Client, pulled)
	n.importDiscarding(ctx, t, built, "--snapshotter", ctdconfig.Snapshotter)
	id, err := made.ConfigName()
	testnode.Must(t, err)
	containerd, err := bin.Path(ctx, "containerd")
	testnode.Must(t, err)

	target := ctdconfig.Target{Containerd: containerd, MainFile: n.Runtime.ConfigFile()}
	list, err := snapshotter.CheckImagesWithout(ctx, n.cfg, target, ctdconfig.DropInBeside(target.MainFile), true)
	if !errors.Is(err, snapshotter.ErrImages) || !strings.Contains(err.Error(), built) || !slices.Equal(list, []string{id.String()}) {
		t.Errorf("got %v and %v, want %s and an error that names %s", list, err, id, built)
	}
}
