package options

import (
	"fmt"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/scenarionode"
)

const threshold = 20 << 20

// pullNode has a pod that must stay, and collects no images by the kubelet's marks.
func pullNode(t *testing.T, o scenarionode.Options, size int64, on bool) node {
	t.Helper()
	n := start(t, o, fmt.Sprintf(`
filesystems: {node: {size: %d}}
kubelet: {evictionHard: {nodefs.available: %d}, imageGCHighThresholdPercent: 100, imageGCLowThresholdPercent: 99, imageMinimumGCAge: 1ms}
cleave: {roomBeforePull: %t}`, size, threshold, on))
	n.run("bystander", "sleep 9999")
	return n
}

// push makes an image that downloads some bytes, and unpacks as many.
func (n node) push(name string, bytes int64) string {
	n.t.Helper()
	var layers []image.Layer
	for ; bytes > 0; bytes -= 250e6 {
		layers = append(layers, image.Layer{Name: fmt.Sprint(name, " ", bytes), Bytes: min(bytes, 250e6)})
	}
	built, err := image.Payload(name, layers)
	testnode.Must(n.t, err)
	_, err = n.Registry.Push(n.t.Context(), scenarionode.Reference(name), built)
	testnode.Must(n.t, err)
	return scenarionode.Reference(name)
}

// unused pulls images past cleave, each of which takes some bytes. It returns a check that enough
// of them went, and not one more.
func (n node) unused(count int, each, diskBytes int64) (exactlyEnough func()) {
	n.t.Helper()
	direct := testnode.Dial(n.t, n.Runtime.Endpoint())
	for i := range count {
		_, err := direct.Pull(n.t.Context(), n.push(fmt.Sprint("unused-", i), each/2))
		testnode.Must(n.t, err)
	}
	testnode.AwaitTrue(n.t, "the images can be deleted", time.Minute, func() bool {
		return strings.Contains(n.says("plan"), fmt.Sprintf("unused images: %d to delete", count))
	})
	return func() {
		n.t.Helper()
		n.survives("bystander")
		list, err := direct.Images.ListImages(n.t.Context(), &runtimeapi.ListImagesRequest{})
		testnode.Must(n.t, err)
		left := 0
		for _, i := range list.GetImages() {
			left += strings.Count(fmt.Sprint(i.GetRepoTags()), "unused-")
		}
		available, _ := n.available()
		line := threshold + diskBytes/50
		n.t.Logf("%d of %d images of %d MiB went; %d MiB are available, the aim is %d", count-left, count, each>>20, available>>20, line>>20)
		if available < threshold || available-each > line {
			n.t.Errorf("not exactly enough:\n%s", n.says("timeline"))
		}
		n.says("explain "+n.records(), "before the pull of")
	}
}

// refused checks that a pull is refused at once, and writes nothing.
func (n node) refused(ref string) {
	n.t.Helper()
	files := func() string { return fmt.Sprint(glob(n.t, n.Runtime.Root()+"/*content/*/*/*")) }
	before, began := files(), time.Now()
	_, err := testnode.Dial(n.t, n.Cleave.Endpoint()).Pull(n.t.Context(), ref)
	n.t.Logf("after %s: %v", time.Since(began), err)
	if status.Code(err) != codes.ResourceExhausted || time.Since(began) >= 3*time.Second || files() != before {
		n.t.Fatal("not refused at once")
	}
}

func TestLargePull(t *testing.T) {
	const size = 6400 << 20
	defer debug.SetGCPercent(debug.SetGCPercent(10)) // images are in memory
	n := pullNode(t, options(t), size, true)
	large := n.push("large", 3e9)
	ballast := n.leave(2 << 30)
	n.refused(large)
	n.survives("bystander")

	testnode.Must(t, os.Remove(ballast))
	exactlyEnough := n.unused(32, 128<<20, size)
	n.leave(2 << 30)
	n.run("large", "sleep 9999", func(p *corev1.PodSpec) {
		p.RestartPolicy, p.Containers[0].Image = corev1.RestartPolicyNever, large // it has no program, and ends after the pull
	})
	if s := n.pod("large").Status; s.Reason != "" || len(s.ContainerStatuses) == 0 || s.ContainerStatuses[0].ImageID == "" {
		t.Errorf("not pulled: %+v", s)
	}
	exactlyEnough()
}

func TestThirtyPulls(t *testing.T) {
	const size = 1 << 30
	n := pullNode(t, options(t), size, true)
	var refs []string
	for i := range 30 {
		refs = append(refs, n.push(fmt.Sprint("new-", i), 8<<20))
	}
	exactlyEnough := n.unused(20, 40<<20, size)
	n.leave(180 << 20)
	client := testnode.Dial(n.t, n.Cleave.Endpoint())
	var pulls errgroup.Group
	for _, ref := range refs {
		pulls.Go(func() error { _, err := client.Pull(t.Context(), ref); return err })
	}
	testnode.Must(t, pulls.Wait())
	exactlyEnough()
}

// A pod's image can be downloaded, but not unpacked. The kubelet's retries cost no image and no pod, with the
// option and without it.
func TestPodWhoseImageDoesNotFit(t *testing.T) {
	for name, on := range map[string]bool{"refused": true, "cancelled": false} {
		t.Run(name, func(t *testing.T) {
			const size = 400 << 20
			n := pullNode(t, options(t), size, on)
			model := n.push("model", 180<<20)
			testnode.Must(t, n.Registry.Slow(model, 10*time.Second))
			n.unused(1, 20<<20, size)
			n.leave(310 << 20)
			_, err := n.API.Create(t.Context(), podOf("llm", "", func(p *corev1.PodSpec) { p.Containers[0].Image = model }))
			testnode.Must(t, err)
			testnode.AwaitTrue(n.t, "the pod says why it waits", 2*time.Minute, func() bool {
				return slices.ContainsFunc(n.pod("llm").Status.ContainerStatuses, func(c corev1.ContainerStatus) bool {
					return c.State.Waiting != nil && strings.Contains(c.State.Waiting.Message, "it needs at least 342.")
				})
			})
			n.survives("bystander")
			n.says("timeline", "pull of "+model+" for default/llm "+name)
			n.says("status", "pull of "+model+" for default/llm")
			n.says("plan", "unused images: 1 to delete")
			if available, _ := n.available(); available < 300<<20 {
				t.Errorf("%d MiB are available", available>>20)
			}
		})
	}
}

// During a pause a pull fills the disk.
func TestPullDuringAPause(t *testing.T) {
	n := pullNode(t, options(t), 256<<20, true)
	large := n.push("large", 150<<20)
	n.leave(100 << 20)
	n.refused(large)
	n.says("pause")
	if _, err := testnode.Dial(n.t, n.Cleave.Endpoint()).Pull(t.Context(), large); err == nil || !strings.Contains(err.Error(), "no space left") {
		t.Errorf("the pull ended with %v", err)
	}
}
