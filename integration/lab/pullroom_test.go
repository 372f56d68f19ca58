package lab

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/controlplane"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/need"
	labnode "github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/scenarionode"
)

// startBareNode starts a [pullNode] that has next to no garbage, and evicts no pod.
func startBareNode(t *testing.T, stopPulls bool) pullingNode {
	t.Helper()
	o := scenarionode.Options{Configure: func(c *config.Config) { c.Reclaim.Evict, c.Reclaim.StopPulls = false, stopPulls }}
	n := startPullNodeWith(t, o, fmt.Sprintf(pullNode, "{nodefs: images}", "64Ki", false))
	must(n.Registry.Push(t.Context(), labnode.BusyboxImage, must(image.Busybox(t.Context(), image.Config{}))(t)))(t)
	return n
}

// room is the bytes above the threshold.
func (n pullingNode) room(t *testing.T) int64 {
	t.Helper()
	return int64(testnode.SpaceOf(t, n.Disks["images"].Path()).AvailableBytes) - 560<<20
}

// leave fills the disk until it has so many MiB of room.
func (n pullingNode) leave(t *testing.T, mib int64) {
	t.Helper()
	f := must(os.Create(filepath.Join(n.Disks["images"].Path(), "ballast")))(t)
	testnode.Must(t, syscall.Fallocate(int(f.Fd()), 0, 0, n.room(t)-mib<<20))
	testnode.Must(t, f.Close())
}

// offer pushes an image that takes so many MiB. Its pull is complete within moments.
func (n pullingNode) offer(t *testing.T, name string, mib int64) {
	t.Helper()
	layers := []image.Layer{{Name: name, Bytes: mib << 19}}
	must(n.Registry.Push(t.Context(), scenarionode.Reference(name), must(image.Payload(name, layers))(t)))(t)
}

// run starts a pod that writes so many MiB, and waits until cleave knows that.
func (n pullingNode) run(t *testing.T, name string, priority int32, request string, mib int) *corev1.Pod {
	t.Helper()
	p := must(n.API.Create(t.Context(), &corev1.Pod{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"}, ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default"},
		Spec: corev1.PodSpec{NodeName: controlplane.NodeName, HostNetwork: true, Priority: &priority, Containers: []corev1.Container{{
			Name: "app", Image: labnode.BusyboxImage, Command: []string{"sh", "-c", fmt.Sprintf("head -c %d /dev/zero >/data; sleep 9999", mib<<20)},
			Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceEphemeralStorage: resource.MustParse(request)}},
		}}},
	}))(t)
	n.await(t, name+" is measured", func() error {
		out, err := testnode.Command(t.Context(), n.Cleave, "top").CombinedOutput()
		for line := range strings.Lines(string(out)) {
			if strings.Contains(line, name) && (mib == 0 || strings.Contains(line, fmt.Sprint(mib, "."))) {
				return nil
			}
		}
		return errors.Join(err, errors.New(string(out)))
	})
	testnode.AwaitTrue(t, name+" runs", time.Minute, func() bool {
		return must(n.API.Pod(t.Context(), p.Namespace, name))(t).Status.Phase == corev1.PodRunning
	})
	return p
}

// pullFor pulls an image for a pod, and says whether it has arrived.
func (n pullingNode) pullFor(t *testing.T, p *corev1.Pod, name string) bool {
	t.Helper()
	_, err := testnode.Dial(t, n.Cleave.Endpoint()).Images.PullImage(t.Context(), &runtimeapi.PullImageRequest{
		Image:         &runtimeapi.ImageSpec{Image: scenarionode.Reference(name)},
		SandboxConfig: &runtimeapi.PodSandboxConfig{Metadata: &runtimeapi.PodSandboxMetadata{Namespace: p.Namespace, Name: p.Name, Uid: string(p.UID)}},
	})
	if t.Logf("%s: %v, with %d MiB of room", name, err, n.room(t)>>20); err != nil && status.Code(err) != codes.ResourceExhausted {
		t.Error(err)
	}
	return err == nil
}

func TestPullDownToTheThreshold(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		mib             int64
		stopPulls, want bool
	}{
		"fits": {38, true, true}, "does not fit": {41, true, false}, "stopping is off": {44, false, true},
	} {
		t.Run(name, func(t *testing.T) {
			n := startBareNode(t, tc.stopPulls)
			p := n.run(t, "agent", 0, "0", 0)
			n.offer(t, "app", tc.mib)
			n.leave(t, 40)
			if got := n.pullFor(t, p, "app"); got != tc.want {
				t.Errorf("pulled: %t", got)
			}
			testnode.AwaitTrue(t, "a stopped pull has left nothing", time.Minute, func() bool { return (n.room(t) > 35<<20) != tc.want })
		})
	}
}

// Six pulls of unknown size begin together, and are retried.
func TestBurstOfPulls(t *testing.T) {
	t.Parallel()
	need.Long(t)
	for room, want := range map[int64]int{72: 4, 100: 6} {
		t.Run(fmt.Sprint("room for ", want), func(t *testing.T) {
			n := startBareNode(t, true)
			p := n.run(t, "service", 0, "0", 0)
			var pulled [6]bool
			for i := range pulled {
				n.offer(t, fmt.Sprint("app", i), 16)
			}
			n.leave(t, room)
			ofPod := len(must(n.leases(t))(t))
			for range 3 {
				var pulls sync.WaitGroup
				for i := range pulled {
					pulls.Go(func() { pulled[i] = pulled[i] || n.pullFor(t, p, fmt.Sprint("app", i)) })
				}
				pulls.Wait()
				testnode.AwaitTrue(t, "the disk is above its threshold", time.Minute, func() bool {
					leases, err := n.leases(t)
					return err == nil && len(leases) <= ofPod && n.room(t) >= 0
				})
			}
			if strings.Count(fmt.Sprint(pulled), "true") != want {
				t.Errorf("pulled: %v", pulled)
			}
		})
	}
}

// A pod holds 50 MiB, and the image of one with priority 10 lacks 20.
func TestPullBesideALargePod(t *testing.T) {
	t.Parallel()
	need.Long(t)
	for name, tc := range map[string]struct {
		priority int32
		request  string
		want     bool
	}{
		"of lower priority": {0, "0", true}, "of the same priority": {10, "0", true}, "within its request": {10, "60Mi", false},
	} {
		t.Run(name, func(t *testing.T) {
			n := startBareNode(t, true)
			n.run(t, "batch", tc.priority, tc.request, 50)
			p := n.run(t, "payments", 10, "0", 0)
			n.offer(t, "app", 40)
			n.leave(t, 20)
			if got := n.pullFor(t, p, "app"); got != tc.want {
				t.Errorf("pulled: %t", got)
			}
		})
	}
}
