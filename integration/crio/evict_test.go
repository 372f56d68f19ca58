package crio

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/kube"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/pod"
	"github.com/cleave-cri/cleave/lab/wait"
)

// transition is how long there has to be enough space before a condition ends.
const transition = 5 * time.Second

// eviction are the kubelet's settings for these tests: thresholds that a test reaches within
// seconds, and no delays.
func eviction(hard map[string]string) map[string]any {
	all := map[string]string{"memory.available": "10Mi", "nodefs.available": "2%", "nodefs.inodesFree": "1%", "imagefs.available": "2%", "imagefs.inodesFree": "1%"}
	for signal, threshold := range hard {
		all[signal] = threshold
	}
	return map[string]any{
		"evictionHard": all, "evictionPressureTransitionPeriod": transition.String(), "imageMinimumGCAge": "1s", "volumeStatsAggPeriod": "5s",
		"imageGCHighThresholdPercent": 100, "imageGCLowThresholdPercent": 99, // only eviction removes images here
	}
}

// script is a pod that runs a shell script.
func script(name, text string) kube.PodSpec {
	return kube.PodSpec{Name: name, Image: node.BusyboxImage, Command: []string{"sh", "-c", text}, Once: true}
}

// byCleave says whether it was cleave that evicted a pod.
func byCleave(p *corev1.Pod) bool { return strings.HasPrefix(p.Status.Message, "Evicted by cleave: ") }

// evicted says whether a pod was evicted.
func evicted(p *corev1.Pod) bool {
	return p.Status.Phase == corev1.PodFailed && p.Status.Reason == "Evicted"
}

// stillRuns fails the test unless a pod runs as it was started.
func (c *cluster) stillRuns(ctx context.Context, t *testing.T, name string) {
	t.Helper()
	p, err := c.plane.Pod(ctx, name)
	if err != nil {
		t.Errorf("pod %s: %v", name, err)
		return
	}
	if p.Status.Phase != corev1.PodRunning || p.Status.ContainerStatuses[0].RestartCount != 0 {
		t.Errorf("pod %s is %s (%s %s), restarted %d times", name, p.Status.Phase, p.Status.Reason, p.Status.Message, p.Status.ContainerStatuses[0].RestartCount)
	}
}

// sparesInnocent waits until the kubelet's pressure is over, which the innocent pod has to survive.
func (c *cluster) sparesInnocent(ctx context.Context, t *testing.T) {
	t.Helper()
	wait.Eventually(ctx, t, "the pressure is over", func() error {
		if on, err := c.pressure(ctx); on || err != nil {
			return fmt.Errorf("pressure is %v, %w", on, err)
		}
		return nil
	})
	c.stillRuns(ctx, t, "innocent")
}

// pressure says whether the node has DiskPressure.
func (c *cluster) pressure(ctx context.Context) (bool, error) {
	n, err := c.kubelet.Node(ctx)
	if err != nil {
		return false, err
	}
	for _, condition := range n.Status.Conditions {
		if condition.Type == corev1.NodeDiskPressure {
			return condition.Status == corev1.ConditionTrue, nil
		}
	}
	return false, fmt.Errorf("the node has no condition DiskPressure")
}

// KSS-24, with the rule of the middle row and the timing of the third row: the kubelet knows the
// size of each writable layer (its figures are up to a minute old), so it evicts the pod that fills
// the disk, not the one with the largest volume.
func TestKSS24_TheFillerIsEvictedNotTheInnocent(t *testing.T) {
	c := start(t, options{settings: eviction(map[string]string{"nodefs.available": "60%"})})
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	if _, err := c.plane.Run(ctx, innocent()); err != nil {
		t.Fatal(err)
	}
	if _, err := c.plane.Run(ctx, script("writer", "dd if=/dev/zero of=/f bs=1M count=300; sleep 100000")); err != nil {
		t.Fatal(err)
	}
	limited, bounded := script("limited", "sleep 100000"), script("bounded", "sleep 100000")
	limited.EphemeralStorage, bounded.EmptyDir, bounded.SizeLimit = "20Mi", "/data", "20Mi"
	writes := map[string]string{} // by container
	for file, s := range map[string]kube.PodSpec{"/f": limited, "/data/f": bounded} {
		p, err := c.plane.Run(ctx, s)
		if err != nil {
			t.Fatal(err)
		}
		_, id, _ := strings.Cut(p.Status.ContainerStatuses[0].ContainerID, "://")
		writes[id] = file
	}
	// A kubelet measures at its start, and then once a minute. The pods write while it is stopped: one
	// that is stopped during an eviction never reports it.
	client := testnode.Dial(t, c.node.Cleave.Endpoint())
	err := c.kubelet.Stop(ctx)
	for id, file := range writes {
		_, failed := client.Exec(ctx, id, "dd", "if=/dev/zero", "of="+file, "bs=1M", "count=40")
		err = errors.Join(err, failed)
	}
	if err := errors.Join(err, c.kubelet.Start(ctx)); err != nil {
		t.Fatal(err)
	}
	// The kubelet enforces limits, on the writable layer and on volumes.
	for pod, reason := range map[string]string{limited.Name: "exceeds the total limit of containers", bounded.Name: "exceeds the limit"} {
		p, err := c.plane.WaitPod(ctx, pod, "be evicted", evicted)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(strings.ToLower(p.Status.Message), reason) {
			t.Errorf("pod %s was evicted because %q", pod, p.Status.Message)
		}
	}
	wait.Eventually(ctx, t, "the kubelet knows what the writer holds", func() error {
		used, err := c.rootfs(ctx, "writer")
		if err == nil && used < 290<<20 {
			err = fmt.Errorf("it thinks %d bytes", used)
		}
		return err
	})
	if on, err := c.pressure(ctx); on || err != nil {
		t.Fatalf("there is disk pressure too early: %v, %v", on, err)
	}
	testnode.Prints(ctx, t, c.node.Cleave, `(?s)The kubelet's eviction order.*/writer would be evicted first \(rank 1 of 2\)\. It uses 300`, "explain")
	// The threshold is crossed before dd is done, so the eviction may kill it.
	_, ddErr := c.plane.Exec(ctx, "writer", "dd", "if=/dev/zero", "of=/g", "bs=1M", "count=500")
	p, err := c.plane.WaitPod(ctx, "writer", "be evicted", evicted)
	if err != nil {
		t.Fatal(errors.Join(err, ddErr))
	}
	t.Logf("the writer was evicted: %s", p.Status.Message)
	c.sparesInnocent(ctx, t)
	c.remembersEviction(ctx, t)
}

// remembersEviction: without reclaim, cleave notices by itself that the kubelet has evicted the
// writer. It still knows after the pod is deleted and cleave is restarted.
func (c *cluster) remembersEviction(ctx context.Context, t *testing.T) {
	t.Helper()
	const last, event = `\d\d:\d\d the kubelet evicted \S+/writer \(short of space\)`, `by the kubelet: The node was low on resource: ephemeral-storage`
	testnode.Prints(ctx, t, c.node.Cleave, "Last action: "+last, "status", "--all")
	testnode.Prints(ctx, t, c.node.Cleave, `evicted +\S+/writer `+event, "timeline", "--control", c.node.Cleave.Socket()+".absent") // from the history alone
	if err := c.plane.Delete(ctx, "writer"); err != nil {
		t.Fatal(err)
	}
	modest := script("modest", "fallocate -l 200M /f; sleep 100000")
	modest.EphemeralStorage = "250Mi"
	if _, err := c.plane.Run(ctx, modest); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(c.node.Cleave.Kill(ctx), c.node.Cleave.Start(ctx)); err != nil {
		t.Fatal(err)
	}
	testnode.Prints(ctx, t, c.node.Cleave, `(?s)/writer was evicted by the kubelet .*The message: The node was low on resource: ephemeral-storage`, "explain", "writer")
	testnode.Prints(ctx, t, c.node.Cleave, `/modest stays \(rank 2\): it uses 200.\dMi, within its request`, "explain", "modest")

	// Without the kubelet the disk stays short.
	if err := c.kubelet.Stop(ctx); err != nil {
		t.Fatal(err)
	}
	testnode.Allocate(t, c.node.Disks[diskContainers].Path()+"/backup", 700<<20)
	testnode.Prints(ctx, t, c.node.Cleave, `(?s)^SHORT .*/modest +200.\dMi in its writable layer, within its request.*\nNEXT [^\n]*evicts \S+/innocent, counted at 100.*\nLAST   `+last, "status")
}

// innocent has 100 MiB in a volume and never writes again.
func innocent() kube.PodSpec {
	s := script("innocent", "dd if=/dev/zero of=/data/f bs=1M count=100; sleep 100000")
	s.EmptyDir = "/data"
	return s
}

// rootfs is the kubelet's figure for a pod's writable layer.
func (c *cluster) rootfs(ctx context.Context, pod string) (uint64, error) {
	s, err := c.kubelet.Summary(ctx)
	if err != nil {
		return 0, err
	}
	for _, p := range s.Pods {
		if p.PodRef.Name == pod && len(p.Containers) == 1 && p.Containers[0].Rootfs != nil && p.Containers[0].Rootfs.UsedBytes != nil {
			return *p.Containers[0].Rootfs.UsedBytes, nil
		}
	}
	return 0, fmt.Errorf("the summary has no figure for pod %s", pod)
}

// Unused images are deleted when their disk is full; no pod is evicted.
func TestKSS5_UnusedImagesGoBeforeAnyPod(t *testing.T) {
	need.Long(t)
	c := start(t, options{settings: eviction(map[string]string{"imagefs.available": "70%"})})
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	if _, err := c.plane.Run(ctx, innocent()); err != nil {
		t.Fatal(err)
	}
	client := testnode.Dial(t, c.node.Cleave.Endpoint())
	// The kubelet removes only images that it has seen before, and it lists them when it starts and
	// then every five minutes.
	c.fillImages(ctx, t, client, "old", 3)
	if err := errors.Join(c.kubelet.Stop(ctx), c.kubelet.Start(ctx)); err != nil {
		t.Fatal(err)
	}
	wait.Eventually(ctx, t, "the kubelet has seen the images", func() error {
		n, err := c.kubelet.Node(ctx)
		if err == nil && !slices.ContainsFunc(n.Status.Images, func(i corev1.ContainerImage) bool { return unusedImage(i.Names) }) {
			err = fmt.Errorf("the node has %v", n.Status.Images)
		}
		return err
	})
	c.fillImages(ctx, t, client, "new", 2)
	wait.Eventually(ctx, t, "the unused images are gone", func() error {
		left, err := c.unusedImages(ctx, client)
		if err == nil && left > 2 {
			err = fmt.Errorf("%d are left", left)
		}
		return err
	})
	c.sparesInnocent(ctx, t)
}

// fillImages pulls unused images of 60 MiB.
func (c *cluster) fillImages(ctx context.Context, t *testing.T, client *pod.Client, tag string, count int) {
	t.Helper()
	for n := range count {
		img, err := image.Random(time.Now().UnixNano(), 1, 60<<20)
		if err != nil {
			t.Fatal(err)
		}
		name := fmt.Sprintf("docker.io/library/unused:%s-%d", tag, n)
		if _, err := c.node.Registry.Push(ctx, name, img); err != nil {
			t.Fatal(err)
		}
		testnode.Pull(ctx, t, client, name)
	}
}

func unusedImage(names []string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return strings.Contains(name, "library/unused:") })
}

// unusedImages counts the images of fillImages that still exist.
func (c *cluster) unusedImages(ctx context.Context, client *pod.Client) (int, error) {
	answer, err := client.Images.ListImages(ctx, &runtimeapi.ListImagesRequest{})
	if err != nil {
		return 0, err
	}
	left := 0
	for _, image := range answer.GetImages() {
		if unusedImage(image.GetRepoTags()) {
			left++
		}
	}
	return left, nil
}

// fill is a pod that fills its writable layer to 1500 MiB, once a control file exists.
func fill(mebibytesPerSecond int) kube.PodSpec {
	write := "dd if=/dev/zero of=/f bs=1M count=1500"
	if mebibytesPerSecond > 0 {
		write = fmt.Sprintf("n=0; while [ $n -lt 1500 ]; do dd if=/dev/zero bs=1M count=%d 2>/dev/null >>/f; n=$((n+%d)); sleep 1; done",
			mebibytesPerSecond, mebibytesPerSecond)
	}
	return script("writer", "while [ ! -e /go ]; do sleep 0.1; done; "+write+"; sleep 100000")
}

// KSS-24 as it was measured: a disk of 2 GiB of which 30 % must stay available, a pod with 100 MiB
// in a volume, and another that fills its writable layer to 1500 MiB. Which pod does the kubelet
// evict first?
func TestKSS24_WhoIsEvictedFirst(t *testing.T) {
	need.Long(t)
	for _, tc := range []struct {
		name   string
		direct bool
		rate   int // MiB/s; 0: as fast as it goes
		first  string
		long   bool
	}{
		// Wrong, and the usual situation today: the kubelet on containerd itself ranks by the
		// figures of another disk.
		{"on containerd, 1500 MiB at once", true, 0, "innocent", false},
		// The known limit: the kubelet's figures are up to a minute old, and this took a few
		// seconds.
		{"through cleave, 1500 MiB at once", false, 0, "innocent", true},
		{"through cleave, 10 MiB/s", false, 10, "writer", true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if tc.long && !long() {
				t.Skipf("takes minutes: `make test-crio` runs it")
			}
			c := start(t, options{direct: tc.direct, settings: eviction(map[string]string{"nodefs.available": "30%"})})
			ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
			defer cancel()
			for _, s := range []kube.PodSpec{innocent(), fill(tc.rate)} {
				if _, err := c.plane.Run(ctx, s); err != nil {
					t.Fatal(err)
				}
			}
			if _, err := c.plane.Exec(ctx, "writer", "touch", "/go"); err != nil {
				t.Fatal(err)
			}
			var first string
			wait.Eventually(ctx, t, "a pod is evicted", func() error {
				for _, name := range []string{"innocent", "writer"} {
					if p, err := c.plane.Pod(ctx, name); err == nil && evicted(p) {
						first = name
						return nil
					}
				}
				return errors.New("no pod was")
			})
			if first != tc.first {
				t.Errorf("%s was evicted first, want %s", first, tc.first)
			}
			if tc.first == "writer" {
				c.sparesInnocent(ctx, t)
			}
		})
	}
}
