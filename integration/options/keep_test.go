package options

import (
	"errors"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/engine/sim"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/lab/image"
)

// The kubelet's own collection, which runs every five minutes, spares a kept image. At a threshold
// the kubelet deletes it, and evicts no pod.
func TestKubeletSparesKeptImage(t *testing.T) {
	o := options(t)
	o.Profile = sim.KubeletProfile
	o.Configure = func(c *config.Config) { c.Images.Keep = []string{"*/model"} }
	n := start(t, o, `
filesystems: {node: {size: 512Mi}}
images: {model: {layers: {model: 100Mi}}, other: {layers: {other: 100Mi}}}
kubelet: {evictionHard: {nodefs.available: 50Mi}, imageGCHighThresholdPercent: 2, imageGCLowThresholdPercent: 1}
`)
	has := func(name string) bool {
		listed, err := n.Listed(t.Context())
		testnode.Must(t, err)
		return listed[name]
	}
	n.run("bystander", "sleep 9999")
	testnode.AwaitTrue(n.t, "the kubelet deletes the other image", 7*time.Minute, func() bool { <-time.After(time.Second); return !has("other") })
	if n.survives("bystander"); !has("model") {
		t.Fatal("the kept image was deleted")
	}
	n.leave(30 << 20)
	testnode.AwaitTrue(n.t, "the kubelet deletes the kept image", 2*time.Minute, func() bool { return !has("model") })
	n.survives("bystander")
}

// With the thresholds of k3s an imported image is pinned at 88 %, where the kubelet collects images. At 97 % the kubelet gets it.
func TestImportedImageIsPinnedWithinMinimumReclaim(t *testing.T) {
	o := options(t)
	o.Profile = sim.KubeletProfile
	n := start(t, o, `
filesystems: {node: {size: 512Mi}}
kubelet:
  evictionHard: {nodefs.available: 5%, imagefs.available: 5%}
  evictionMinimumReclaim: {nodefs.available: 10%, imagefs.available: 10%}
  imageMinimumGCAge: 1s
`)
	const name = "registry.lab/air-gap:1"
	built, err := image.Payload(name, []image.Layer{{Name: "air-gap", Bytes: 50 << 20}})
	testnode.Must(t, err)
	file := filepath.Join(t.TempDir(), "image.tar")
	ctr, err := bin.Path(t.Context(), "ctr")
	testnode.Must(t, errors.Join(err, image.Save(file, name, built)))
	testnode.Must(t, exec.CommandContext(t.Context(), ctr, "-a", n.Runtime.Socket(), "-n", "k8s.io", "images", "import", file).Run())
	client := testnode.Dial(t, n.Cleave.Endpoint())
	listed := func() *runtimeapi.Image {
		list, err := client.Images.ListImages(t.Context(), &runtimeapi.ListImagesRequest{})
		testnode.Must(t, err)
		for _, i := range list.GetImages() {
			if slices.Contains(i.GetRepoTags(), name) {
				return i
			}
		}
		return nil
	}
	testnode.AwaitTrue(n.t, "it is pinned", 30*time.Second, func() bool { return listed().GetPinned() })
	if n.leave(60 << 20); !listed().GetPinned() {
		t.Fatal("it has lost its pin, though no threshold is met")
	}
	if n.leave(15 << 20); listed().GetPinned() {
		t.Fatal("it is pinned, though a threshold is met")
	}
	testnode.AwaitTrue(n.t, "the kubelet deletes it", time.Minute, func() bool { return listed() == nil })
}
