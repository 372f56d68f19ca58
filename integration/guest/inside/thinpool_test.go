package inside

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/api/ask"
	nodestate "github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/lab/pod"
)

// TestThinPool compares cleave's figures on devmapper with the pool's own, and those of the disks
// with du: the images are unpacked for overlayfs, too.
func TestThinPool(t *testing.T) {
	inGuest(t)
	tellAtEnd(t)
	used := func() int {
		run(t, "sync")
		// The sixth field is "used/all" in blocks (Linux, thin-provisioning.rst).
		blocks, _, _ := strings.Cut(strings.Fields(run(t, "dmsetup", "status", "pool"))[5], "/")
		return number(t, blocks) * 64 << 10
	}
	near := func(what string, got uint64, want int) error {
		if off := int(got) - want; max(off, -off) > 2<<20 {
			return fmt.Errorf("%s: %d bytes, want %d", what, got, want)
		}
		t.Logf("%s: %d bytes for %d", what, got, want)
		return nil
	}
	run(t, "sh", "-ec", "for image in images/*.tar; do ctr -n k8s.io images import --local --snapshotter devmapper $image; done")
	waitForImages(t, cleaveSocket)
	images := used()
	p := runPod(t, "writer")
	p.writes(t, "/big", 40)
	containers := used() - images
	if images < 8<<20 || containers < 40<<20 {
		t.Fatalf("the pool has %d bytes of images and %d of containers", images, containers)
	}
	client, err := pod.Dial(cleaveSocket)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close() //nolint:errcheck // only asked
	eventually(t, "the container's layer", func() error {
		s, err := client.Stats(t.Context(), p.container)
		return errors.Join(err, near("the layer", s.GetWritableLayer().GetUsedBytes().GetValue(), containers))
	})
	eventually(t, "ImageFsInfo", func() error {
		info, err := client.Images.ImageFsInfo(t.Context(), &runtimeapi.ImageFsInfoRequest{})
		if len(info.GetImageFilesystems()) == 0 || len(info.GetContainerFilesystems()) == 0 {
			return errors.Join(err, fmt.Errorf("it is %v", info))
		}
		if err := near("containers", info.GetContainerFilesystems()[0].GetUsedBytes().GetValue(), containers); err != nil {
			return err
		}
		return near("images", info.GetImageFilesystems()[0].GetUsedBytes().GetValue(), images)
	})
	onDisk := number(t, strings.Fields(run(t, "du", "-sB1", "/var/lib/containerd/io.containerd.snapshotter.v1.overlayfs"))[0])
	t.Log(run(t, "sh", "-c", "cleave status; cleave images"))
	eventually(t, "the status", func() error {
		s, err := ask.Look(t.Context(), api.Socket(config.Default().Control.Endpoint.Path()))
		if err != nil {
			return err
		}
		var layers uint64
		for _, f := range s.Filesystems {
			for _, c := range f.Classes {
				if c.Class == nodestate.ClassImages || c.Class == nodestate.ClassContainers || c.Class == nodestate.ClassSandboxes {
					layers += c.Bytes
				}
			}
		}
		return near("layers on disks", layers, onDisk)
	})
	p.remove(t)
}
