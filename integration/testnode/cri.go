package testnode

import (
	"context"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/pod"
)

// Dial connects to a CRI endpoint until the test ends.
func Dial(t testing.TB, endpoint string) *pod.Client {
	t.Helper()
	c, err := pod.Dial(endpoint)
	Must(t, err)
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return c
}

// Pull pulls an image and returns its ID.
func Pull(ctx context.Context, t testing.TB, c *pod.Client, ref string) string {
	t.Helper()
	id, err := c.Pull(ctx, ref)
	Must(t, err)
	return id
}

// Sandbox starts a pod without containers.
func Sandbox(ctx context.Context, t testing.TB, c *pod.Client, spec pod.Spec) *pod.Pod {
	t.Helper()
	p, err := c.Run(ctx, spec)
	Must(t, err)
	return p
}

// Push puts an image into the node's registry.
func (n *Node) Push(ctx context.Context, t testing.TB, ref string, image v1.Image) {
	t.Helper()
	_, err := n.Registry.Push(ctx, ref, image)
	Must(t, err)
}

// Images lists the node's images.
func (n *Node) Images(ctx context.Context, t testing.TB) []*runtimeapi.Image {
	t.Helper()
	list, err := n.Client.Images.ListImages(ctx, &runtimeapi.ListImagesRequest{})
	Must(t, err)
	return list.GetImages()
}

// StartPod starts a pod whose container "c" runs a script, and returns that container's ID, too.
// The node must have pulled [node.BusyboxImage].
func (n *Node) StartPod(ctx context.Context, t testing.TB, name, script string) (*pod.Pod, string) {
	t.Helper()
	p := Sandbox(ctx, t, n.Client, n.PodSpec(name))
	id, err := p.Start(ctx, pod.ContainerSpec{Name: "c", Image: node.BusyboxImage, Command: []string{"sh", "-c", script}})
	Must(t, err)
	return p, id
}

// RuntimeReady returns the condition by which the kubelet knows whether the runtime is ready.
func RuntimeReady(ctx context.Context, t testing.TB, c *pod.Client) *runtimeapi.RuntimeCondition {
	t.Helper()
	answer, err := c.Runtime.Status(ctx, &runtimeapi.StatusRequest{})
	Must(t, err)
	for _, condition := range answer.GetStatus().GetConditions() {
		if condition.GetType() == runtimeapi.RuntimeReady {
			return condition
		}
	}
	t.Fatalf("the runtime's status lacks the condition %s", runtimeapi.RuntimeReady)
	return nil
}
