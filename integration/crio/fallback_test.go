package crio

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/kube"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/wait"
)

// laterGate stands for PodAndContainerStatsFromCRI in a kubelet that has it on while cleave can't know that.
const laterGate = "PodAndContainerStatsFromCRX"

// laterKubelet copies a kubelet's program into a folder. The copy has v1.99.0 as the version in its build
// settings, which is where cleave reads it, and one feature gate by the name laterGate.
func laterKubelet(program, dir string) (string, error) {
	content, err := os.ReadFile(program)
	if err != nil {
		return "", err
	}
	const stamp, version = "k8s.io/component-base/version.gitVersion=", "v1.99.0"
	_, rest, ok := bytes.Cut(content, []byte(stamp))
	if !ok {
		return "", fmt.Errorf("%s has no version in its build settings", program)
	}
	content = bytes.ReplaceAll(content, append([]byte(stamp), rest[:len(version)]...), []byte(stamp+version))
	content = bytes.ReplaceAll(content, []byte(kubelet.GateStatsFromCRI), []byte(laterGate))
	path := filepath.Join(dir, "kubelet")
	return path, errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(path, content, 0o700))
}

// withGates are the settings of a kubelet that evicts when 40 % of its disk are used, or when the disk of
// images has less than 700 MiB.
func withGates(gates map[string]bool) map[string]any {
	settings := eviction(map[string]string{"nodefs.available": "60%", "imagefs.available": "700Mi"})
	settings["featureGates"] = gates
	return settings
}

func TestOtherKubeletsEvictTheWriter(t *testing.T) {
	need.Long(t)
	for _, tc := range []struct {
		name    string
		options options
		status  string
		imageFs string
	}{
		{"a later version", options{later: true, settings: withGates(nil)}, `v1\.99\.0\) has two disks`, diskImages},
		{"the fallback", options{settings: withGates(map[string]bool{kubelet.GateSeparateDiskGC: false})}, `has one disk`, diskContainers},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := start(t, tc.options)
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			testnode.Prints(ctx, t, c.node.Cleave, tc.status, "status", "--all")
			c.hasImageFs(ctx, t, tc.imageFs)
			c.evictsTheWriter(ctx, t)
		})
	}
}

// A later kubelet that measures only one disk gets the split, is found out, and has the fallback after its
// restart. There cleave collects the images.
func TestAKubeletWithAWrongSummaryGetsTheFallback(t *testing.T) {
	need.Long(t)
	c := start(t, options{later: true, settings: withGates(map[string]bool{laterGate: true})})
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	cleave := c.node.Cleave
	testnode.Prints(ctx, t, cleave, `(?s)has two disks.*from its next start on`, "status", "--all")
	if err := errors.Join(c.kubelet.Stop(ctx), c.kubelet.Start(ctx)); err != nil {
		t.Fatal(err)
	}
	testnode.Prints(ctx, t, cleave, `(?s)has one disk.*cleave collects.*stayed wrong`, "status", "--all")
	c.hasImageFs(ctx, t, diskContainers)

	// An image that a call through cleave has named would stay for two minutes.
	const unused = 5
	client := testnode.Dial(t, c.node.Runtime.Endpoint())
	testnode.Prints(ctx, t, cleave, `(?i)paused`, "pause")
	c.fillImages(ctx, t, client, "old", unused)
	if _, err := c.plane.Run(ctx, script("user", "sleep 100000")); err != nil {
		t.Fatal(err)
	}
	testnode.Prints(ctx, t, cleave, `deletes none there: cleave is paused`, "status", "--all")
	if left, err := c.unusedImages(ctx, client); err != nil || left != unused {
		t.Fatalf("during the pause %d images are left, %v", left, err)
	}
	testnode.Prints(ctx, t, cleave, `go on`, "resume")
	wait.Eventually(ctx, t, "the unused images are gone", func() error {
		left, err := c.unusedImages(ctx, client)
		if err == nil && left > 0 {
			err = fmt.Errorf("%d are left", left)
		}
		return err
	})
	testnode.Prints(ctx, t, cleave, `unused images: [1-5] of [1-5] deleted`, "timeline")
	if images, err := client.Images.ListImages(ctx, &runtimeapi.ListImagesRequest{}); err != nil || len(images.GetImages()) != 2 {
		t.Errorf("got %v, %v; want the sandbox's image and the one in use", images, err)
	}
	if status, err := cleave.Status(ctx); err != nil || status.Reclaim != nil {
		t.Errorf("reclaim is on: %+v, %v", status.Reclaim, err)
	}
	c.stillRuns(ctx, t, "user")
	c.evictsTheWriter(ctx, t)
}

// hasImageFs waits until the kubelet's summary has a disk as that of images.
func (c *cluster) hasImageFs(ctx context.Context, t *testing.T, disk string) {
	t.Helper()
	wait.Eventually(ctx, t, "imageFs is the disk "+disk, func() error {
		s, err := c.kubelet.Summary(ctx)
		if err != nil {
			return err
		}
		if s.Node.Runtime == nil {
			return errors.New("no figures of the runtime's disks")
		}
		return kube.EqualsDisk(s.Node.Runtime.ImageFs, c.node.Disks[disk].Path())
	})
}

// evictsTheWriter fills the kubelet's disk: the pod with the large writable layer has to go, and the one
// with a smaller volume to stay.
func (c *cluster) evictsTheWriter(ctx context.Context, t *testing.T) {
	t.Helper()
	for _, s := range []kube.PodSpec{innocent(), script("writer", "sleep 100000")} {
		if _, err := c.plane.Run(ctx, s); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := c.plane.Exec(ctx, "writer", "fallocate", "-l", "500M", "/f"); err != nil {
		t.Fatal(err)
	}
	// A kubelet measures at its start, and then once a minute.
	if err := errors.Join(c.kubelet.Stop(ctx), c.kubelet.Start(ctx)); err != nil {
		t.Fatal(err)
	}
	wait.Eventually(ctx, t, "the kubelet knows what the writer holds", func() error {
		used, err := c.rootfs(ctx, "writer")
		if err == nil && used < 490<<20 {
			err = fmt.Errorf("it thinks %d bytes", used)
		}
		return err
	})
	testnode.Prints(ctx, t, c.node.Cleave, `/writer would be evicted first`, "explain")
	testnode.Allocate(t, c.node.Disks[diskContainers].Path()+"/backup", 300<<20)
	if _, err := c.plane.WaitPod(ctx, "writer", "be evicted", evicted); err != nil {
		t.Fatal(err)
	}
	c.sparesInnocent(ctx, t)
}
