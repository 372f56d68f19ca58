package crio

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/matrix/cell"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/lab/kube"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/wait"
)

// matrixEnv enables the compatibility matrix and names the file for its results; `make matrix` sets
// it.
const matrixEnv = "CLEAVE_MATRIX"

// The kubelets with the containerds, by pairs. A cell that fails is an outcome like another, with
// its reason, and fails its subtest too.
func TestMatrix(t *testing.T) {
	path := os.Getenv(matrixEnv)
	if path == "" {
		t.Skip("22 nodes, 20 minutes: `make matrix` runs them")
	}
	need.Root(t)
	need.Loop(t)
	need.Tools(t, "runc")
	apiserver, err := bin.Version("apiserver")
	if err != nil {
		t.Fatal(err)
	}
	machine, err := cell.Machine(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range cell.Cells() {
		t.Run(fmt.Sprintf("%s/%s/%d/%s", c.Kubelet, c.Containerd.Name, c.Containerd.ConfigVersion, c.Mode), func(t *testing.T) {
			key, err := c.Key()
			if err != nil {
				t.Fatal(err)
			}
			err = runCell(t, key, options{mode: c.Mode, kubelet: c.Kubelet, containerd: c.Containerd, overlayfs: c.Containerd.NoSplit})
			outcome := cell.Outcome{Key: key, Passed: err == nil, APIServer: apiserver, Machine: machine}
			if err != nil {
				outcome.Reason = firstLine(err)
				t.Error(err)
			}
			if err := cell.Append(path, outcome); err != nil {
				t.Fatal(err)
			}
		})
	}
}

// runCell starts a node and returns what is wrong with it.
func runCell(t *testing.T, key cell.Key, o options) error {
	t.Helper()
	// What can't be built says nothing about the cell.
	if _, err := o.programs(t.Context()); err != nil {
		t.Fatal(err)
	}
	ctx := testnode.Context(t, patience)
	c := &cluster{}
	run := need.Lab(t)
	t.Cleanup(func() { c.close(t) })
	if err := c.launch(ctx, t, run, o); err != nil {
		return err
	}
	if err := c.runs(ctx, key); err != nil {
		return err
	}
	pod := kube.PodSpec{Name: "writer", Image: node.BusyboxImage, Command: []string{"sh", "-c", "dd if=/dev/zero of=/f bs=1M count=20; exec sleep 100000"}}
	if _, err := c.plane.Run(ctx, pod); err != nil {
		return err
	}
	if out, err := c.plane.Exec(ctx, "writer", "echo", "hello"); err != nil || out != "hello\n" {
		return fmt.Errorf("a command in the pod prints %q: %w", out, err)
	}
	// The kubelet measures at its start, and then once a minute.
	if err := c.kubelet.Stop(ctx); err != nil {
		return err
	}
	if err := c.kubelet.Start(ctx); err != nil {
		return err
	}
	right, what := c.summaryIsRight, "the kubelet's summary is right"
	if o.mode == config.ModeCRI {
		right, what = c.summaryIsUnsplit, "the kubelet's summary is right, without a split"
	}
	if err := wait.Until(ctx, what, func() error { return right(ctx) }); err != nil {
		return err
	}
	if err := wait.Until(ctx, "cleave's status names no problem", func() error { return c.noProblem(ctx, o.mode) }); err != nil {
		return err
	}
	p, err := c.plane.Pod(ctx, "writer")
	if err != nil {
		return err
	}
	if n := p.Status.ContainerStatuses[0].RestartCount; n != 0 {
		return fmt.Errorf("the pod was restarted %d times", n)
	}
	return nil
}

// runs compares the versions that the node reports with those that the toolchain pins.
func (c *cluster) runs(ctx context.Context, want cell.Key) error {
	n, err := c.kubelet.Node(ctx)
	if err != nil {
		return err
	}
	info := n.Status.NodeInfo
	if info.KubeletVersion != want.Kubelet {
		return fmt.Errorf("the kubelet says that it is %s, not %s", info.KubeletVersion, want.Kubelet)
	}
	_, containerd, _ := strings.Cut(info.ContainerRuntimeVersion, "://")
	if "v"+strings.TrimPrefix(containerd, "v") != want.Containerd {
		return fmt.Errorf("the runtime says that it is %s, not %s", info.ContainerRuntimeVersion, want.Containerd)
	}
	return nil
}

// summaryIsUnsplit compares the summary of a kubelet in mode cri with the disks: figures of the
// images' disk, which the kubelet also uses for the containers (KSS-2), and each container's
// writable layer.
func (c *cluster) summaryIsUnsplit(ctx context.Context) error {
	s, err := c.kubelet.Summary(ctx)
	if err != nil {
		return err
	}
	if s.Node.Runtime == nil {
		return errors.New("no figures of the runtime's disks")
	}
	images := c.node.Disks[diskImages].Path()
	if c.node.Split == nil {
		images = c.node.Disks[diskContainers].Path()
	}
	if err := kube.EqualsDisk(s.Node.Runtime.ImageFs, images); err != nil {
		return fmt.Errorf("imageFs: %w", err)
	}
	if s.Node.Runtime.ContainerFs != nil {
		if err := kube.EqualsDisk(s.Node.Runtime.ContainerFs, images); err != nil {
			return fmt.Errorf("containerFs: %w", err)
		}
	}
	if len(s.Pods) == 0 {
		return errors.New("no pods")
	}
	for _, p := range s.Pods {
		if len(p.Containers) != 1 || p.Containers[0].Name == "" {
			return fmt.Errorf("pod %s has containers %+v", p.PodRef.Name, p.Containers)
		}
		if err := c.rootfsIsRight(ctx, p); err != nil {
			return fmt.Errorf("pod %s: %w", p.PodRef.Name, err)
		}
	}
	return nil
}

// noProblem reads `cleave status` like a user: lines about problems begin with an exclamation mark.
func (c *cluster) noProblem(ctx context.Context, mode config.Mode) error {
	page, err := testnode.Command(ctx, c.node.Cleave, "status", "--all").CombinedOutput()
	if err != nil {
		return fmt.Errorf("cleave status: %w\n%s", err, page)
	}
	for line := range strings.Lines(string(page)) {
		if line = strings.TrimSpace(line); strings.HasPrefix(line, "!") {
			return errors.New(line)
		}
	}
	s, err := c.node.Cleave.Status(ctx)
	if err != nil {
		return err
	}
	if mode != config.ModeCRIO {
		return nil
	}
	if s.CRIO == nil || s.CRIO.Kubelet.Answer == nil || !s.CRIO.Kubelet.Answer.Split {
		return fmt.Errorf("two disks were not reported to the kubelet: %+v", s.CRIO)
	}
	if len(s.CRIO.Unmeasured) > 0 {
		return fmt.Errorf("%d containers are not measured", len(s.CRIO.Unmeasured))
	}
	return nil
}

// firstLine is an error without the logs that follow it.
func firstLine(err error) string {
	first, _, _ := strings.Cut(err.Error(), "\n")
	return first
}
