package lab

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	leasesapi "github.com/containerd/containerd/api/services/leases/v1"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/scenarionode"
	"github.com/cleave-cri/cleave/reclaim/seen"
)

// pullNode has room for about 130 MiB, less an unused image, and 3000 inodes on the disk called images. Its
// thresholds are so high that no image of the test can fill it, however late cleave is.
const pullNode = `
version: 1
lasts: 1s
filesystems: {images: {size: 700Mi, inodes: 16000}, node: {size: 100Mi}}
layout: %s
images: {warm: {layers: {warm: %s}, unusedFor: 1h}}
kubelet:
  evictionHard: {imagefs.available: 560Mi, imagefs.inodesFree: 12500}
  imageGCHighThresholdPercent: 100
  imageGCLowThresholdPercent: 99
cleave: {roomBeforePull: %t}`

// zeros is an image whose manifest gives no idea of its size: 192 MiB of zeros on top of 8 MiB.
var zeros = sync.OnceValues(func() (v1.Image, error) {
	const files, fileBytes = 192, 1 << 20
	zip := gzip.NewWriter(nil)
	compress := func(to io.Writer, content []byte) error {
		zip.Reset(to)
		_, err := zip.Write(content)
		return errors.Join(err, zip.Close())
	}
	var body, packed bytes.Buffer
	if err := compress(&body, make([]byte, fileBytes)); err != nil {
		return nil, err
	}
	for i := range files { // gzip streams can be concatenated
		var header bytes.Buffer
		err := tar.NewWriter(&header).WriteHeader(&tar.Header{Name: fmt.Sprint(i), Size: fileBytes, Mode: 0o644})
		if err := errors.Join(err, compress(&packed, header.Bytes())); err != nil {
			return nil, err
		}
		packed.Write(body.Bytes())
	}
	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(packed.Bytes())), nil })
	if err != nil {
		return nil, err
	}
	base, err := image.Payload("zeros", []image.Layer{{Name: "below the zeros", Bytes: 8 << 20}})
	if err != nil {
		return nil, err
	}
	return mutate.AppendLayers(base, layer)
})

func must[T any](value T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
}

// A pull that does not fit is stopped, leaves nothing in containerd, and is refused from then on.
// containerd pulls with its transfer service for overlayfs, and with its client for the split snapshotter.
func TestPullsThatDoNotFit(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, layout   string
		roomBeforePull bool
	}{
		{"single", "{nodefs: images}", false},
		{"split", "{nodefs: node, imagefs: images, containerfs: node}", true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			if tc.roomBeforePull {
				need.Long(t)
			}
			n := startPullNode(t, fmt.Sprintf(pullNode, tc.layout, "8Mi", tc.roomBeforePull))
			large := must(image.Payload("large", []image.Layer{{Name: "runtime", Bytes: 10 << 20}, {Name: "weights", Bytes: 70 << 20}}))(t)
			n.doesNotFit(t, "large", large, "it needs at least 152.")
			if s := must(n.Cleave.Status(t.Context()))(t); s.Reclaim.Counts.Deleted > 0 {
				t.Errorf("deleted for it: %+v", s.Reclaim.Counts.Rules)
			}
			n.doesNotFit(t, "zeros", withTop(t, must(zeros())(t)), "cancelled: it needs at least")
			n.doesNotFit(t, "files", withTop(t, must(image.Payload("files", []image.Layer{{Name: "files", Files: 5000}}))(t)), "inodes")
			if err := n.pull(t, "small", must(image.Payload("small", []image.Layer{{Name: "small", Bytes: 10 << 20}}))(t)); err != nil {
				t.Error(err)
			}
		})
	}
}

// A pull that fits once an unused image is deleted is not cancelled, also without images.roomBeforePull.
func TestPullThatFitsAfterReclaim(t *testing.T) {
	t.Parallel()
	need.Long(t)
	n := startPullNode(t, fmt.Sprintf(pullNode, "{nodefs: images}", "100Mi", false))
	if err := n.pull(t, "app", must(image.Payload("app", []image.Layer{{Name: "app", Bytes: 30 << 20}}))(t)); err != nil {
		t.Error(err)
	}
}

// For two minutes after a start without saved state no image may be deleted. A pull that fits once the
// kubelet has deleted the unused one goes on; a larger one does not.
func TestPullAfterARestart(t *testing.T) {
	t.Parallel()
	need.Long(t)
	text := strings.Replace(pullNode, "kubelet:", "kubelet:\n  imageMinimumGCAge: 1ms", 1) // the unused one was just pulled
	// A kubelet sees at once the images that are older than its start, which is known only to a second.
	n := startPullNodeWith(t, scenarionode.Options{KubeletDelay: 1100 * time.Millisecond}, fmt.Sprintf(text, "{nodefs: images}", "100Mi", false))
	// With the race detector, building the images would take most of the two minutes.
	large := withTop(t, must(zeros())(t))
	app := withTop(t, must(image.Payload("app", []image.Layer{{Name: "app", Bytes: 30 << 20}}))(t))
	must(n.Registry.Push(t.Context(), scenarionode.Reference("app"), app))(t)
	if err := errors.Join(n.Cleave.Kill(t.Context()), os.Remove(filepath.Join(n.Cleave.Config().StateDir, seen.FileName)), n.Cleave.Start(t.Context())); err != nil {
		t.Fatal(err)
	}
	n.await(t, "it may not delete images", func() error { return n.says(t, "plan", "not all calls of the last minutes were seen") })
	n.doesNotFit(t, "zeros", large, "cancelled: it needs at least")
	// It is slow, so that cleave has the time to stop it.
	if err := errors.Join(n.Registry.Slow(scenarionode.Reference("app"), 2*time.Second), n.pull(t, "app", nil)); err != nil {
		t.Error(err)
	}
	if s := must(n.Cleave.Status(t.Context()))(t); s.Reclaim.Counts.Deleted > 0 {
		t.Errorf("deleted for it: %+v", s.Reclaim.Counts.Rules)
	}
}

// A pull is passed on by the process that it began with, which has to guard it to its end.
func TestPullDuringAHandover(t *testing.T) {
	t.Parallel()
	need.Long(t)
	n := startPullNode(t, fmt.Sprintf(pullNode, "{nodefs: images}", "8Mi", false))
	built, ref := withTop(t, must(zeros())(t)), scenarionode.Reference("zeros")
	layers := must(built.Layers())(t)
	must(n.Registry.Push(t.Context(), ref, built))(t)
	if err := n.Registry.Slow(ref, 8*time.Second); err != nil {
		t.Fatal(err)
	}
	n.Registry.Stall(must(layers[len(layers)-1].Digest())(t).String())
	pulled := make(chan error, 1)
	go func() { pulled <- n.pull(t, "zeros", nil) }()
	n.await(t, "the pull has begun", func() error {
		if leases, err := n.leases(t); len(leases) == 0 {
			return fmt.Errorf("no lease: %w", err)
		}
		return nil
	})
	waitOld := must(n.Cleave.HandOver(t.Context()))(t)
	if err := <-pulled; status.Code(err) != codes.ResourceExhausted {
		t.Errorf("the pull has ended with: %v", err)
	}
	if err := waitOld(t.Context()); err != nil {
		t.Error(err)
	}
	if leases, err := n.leases(t); err != nil || len(leases) > 0 {
		t.Errorf("left are the leases %v, %v", leases, err)
	}
}

// withTop adds a small layer.
func withTop(t *testing.T, below v1.Image) v1.Image {
	t.Helper()
	top := must(image.Payload("top", []image.Layer{{Name: "top", Bytes: 1 << 10}}))(t)
	return must(mutate.AppendLayers(below, must(top.Layers())(t)...))(t)
}

type pullingNode struct{ *scenarionode.Node }

func startPullNode(t *testing.T, text string) pullingNode {
	t.Helper()
	return startPullNodeWith(t, scenarionode.Options{}, text)
}

func startPullNodeWith(t *testing.T, o scenarionode.Options, text string) pullingNode {
	t.Helper()
	need.Loop(t)
	need.Tools(t, "runc", "mkfs.ext4")
	peers := must(bin.Get(t.Context(), os.Stderr, "containerd", "shim"))(t)
	o.Programs = scenarionode.Programs{Cleave: cleave.Path(t), Dir: filepath.Dir(peers[0])}
	n := pullingNode{testnode.StartScenario(t, o, text)}
	n.await(t, "cleave can delete the unused image", func() error { return n.says(t, "plan", "unused images: 1 to delete") })
	return n
}

func (n pullingNode) await(t *testing.T, what string, done func() error) {
	t.Helper()
	testnode.Await(t, what, time.Minute, done)
}

func (n pullingNode) says(t *testing.T, command, text string) error {
	out, err := testnode.Command(t.Context(), n.Cleave, command).CombinedOutput()
	if !strings.Contains(string(out), text) {
		return fmt.Errorf("cleave %s does not say %q (%w):\n%s", command, text, err, out)
	}
	return nil
}

// pull pushes an image unless that is nil, and pulls it through cleave.
func (n pullingNode) pull(t *testing.T, name string, built v1.Image) error {
	t.Helper()
	if built != nil {
		must(n.Registry.Push(t.Context(), scenarionode.Reference(name), built))(t)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	_, err := testnode.Dial(t, n.Cleave.Endpoint()).Pull(ctx, scenarionode.Reference(name))
	return err
}

func (n pullingNode) leases(t *testing.T) ([]*leasesapi.Lease, error) {
	client := leasesapi.NewLeasesClient(testnode.Dial(t, n.Runtime.Endpoint()).Conn())
	list, err := client.List(metadata.AppendToOutgoingContext(t.Context(), "containerd-namespace", "k8s.io"), &leasesapi.ListRequest{})
	return list.GetLeases(), err
}

// doesNotFit pulls an image whose last layer never arrives, so that only cleave can end the pull.
func (n pullingNode) doesNotFit(t *testing.T, name string, built v1.Image, text string) {
	t.Helper()
	disk := n.Disks["images"].Path()
	before := testnode.SpaceOf(t, disk)
	layers := must(built.Layers())(t)
	n.Registry.Stall(must(layers[len(layers)-1].Digest())(t).String())
	defer n.Registry.Stall("")
	err := n.pull(t, name, built)
	t.Log(err)
	if status.Code(err) != codes.ResourceExhausted || !strings.Contains(err.Error(), text) {
		t.Fatalf("%s: want %q, got %v", name, text, err)
	}
	ref := scenarionode.Reference(name)
	// A try that was cancelled before it was measured says nothing about the next, so there may be several.
	n.await(t, "the space of "+name+" is back, and a retry is refused", func() error {
		left, err := n.leases(t)
		if now := testnode.SpaceOf(t, disk); err != nil || len(left) > 0 || now.AvailableBytes < before.AvailableBytes-1<<20 || now.FreeInodes < before.FreeInodes-10 {
			return fmt.Errorf("%+v after %+v, leases %v, %w", now, before, left, err)
		}
		if err := n.pull(t, name, nil); status.Code(err) != codes.ResourceExhausted || !strings.Contains(err.Error(), ref+" refused") {
			return fmt.Errorf("it has ended with: %w", err)
		}
		return nil
	})
	for _, command := range []string{"status", "timeline"} {
		n.await(t, command+" names it", func() error { return n.says(t, command, "pull of "+ref) })
	}
}
