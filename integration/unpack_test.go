package integration

import (
	"context"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	snapshotevents "github.com/containerd/containerd/api/events"
	eventsapi "github.com/containerd/containerd/api/services/events/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/layers"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/pod"
	"github.com/cleave-cri/cleave/lab/runtime"
	"github.com/cleave-cri/cleave/lab/tree"
)

// extractions records the parents of the extraction snapshots that containerd prepares, until the
// returned function is called.
func extractions(ctx context.Context, t *testing.T, conn grpc.ClientConnInterface) (parents func() []string) {
	t.Helper()
	ctx, cancel := context.WithCancel(ctx)
	// The first event shows that the subscription is active.
	const ready = "/lab/ready"
	client := eventsapi.NewEventsClient(conn)
	stream, err := client.Subscribe(ctx, &eventsapi.SubscribeRequest{Filters: []string{`topic=="/snapshot/prepare"`, `topic=="` + ready + `"`}})
	if err != nil {
		t.Fatal(err)
	}
	var out []string
	holds := make(chan struct{})
	done := make(chan error, 1)
	go func() {
		for {
			e, err := stream.Recv()
			if err != nil {
				done <- err
				return
			}
			if e.GetTopic() == ready {
				select {
				case <-holds:
				default:
					close(holds)
				}
				continue
			}
			var prepare snapshotevents.SnapshotPrepare
			if err := proto.Unmarshal(e.GetEvent().GetValue(), &prepare); err != nil {
				done <- err
				return
			}
			if strings.HasPrefix(prepare.GetKey(), "extract-") {
				out = append(out, prepare.GetParent())
			}
		}
	}()
	eventually(ctx, t, "the subscription", func() (string, bool) {
		in := metadata.AppendToOutgoingContext(ctx, "containerd-namespace", "k8s.io")
		_, err := client.Publish(in, &eventsapi.PublishRequest{Topic: ready, Event: &anypb.Any{}})
		select {
		case <-holds:
			return "", true
		default:
			return fmt.Sprint(err), false
		}
	})
	return func() []string {
		t.Helper()
		cancel()
		if err := <-done; status.Code(err) != codes.Canceled {
			t.Error(err)
		}
		return out
	}
}

// rootfs reads the mounted root filesystem of a container.
func rootfs(t *testing.T, c *runtime.Containerd, id string) tree.Tree {
	t.Helper()
	got, err := tree.Read(filepath.Join(c.State(), "io.containerd.runtime.v2.task", "k8s.io", id, "rootfs"))
	if err != nil {
		t.Fatal(err)
	}
	return got
}

// unpackSeedEnv is the seed for the layers of TestUnpackedImagesEqualOverlayfs; empty: any.
const unpackSeedEnv = "CLEAVE_UNPACK_SEED"

// TestUnpackedImagesEqualOverlayfs unpacks an image of 13 difficult layers with containerd's own
// overlayfs and with the split snapshotter, one layer after the other and in parallel, on each
// filesystem, and in parallel when the container is created (CTD-34: for an image that was pulled
// for another snapshotter), and compares the containers' root filesystems.
func TestUnpackedImagesEqualOverlayfs(t *testing.T) {
	t.Parallel()
	const count = 13
	seed := rand.Uint64N(1_000_000)
	if text := os.Getenv(unpackSeedEnv); text != "" {
		var err error
		if seed, err = strconv.ParseUint(text, 10, 64); err != nil {
			t.Fatalf("%s=%q: want a number", unpackSeedEnv, text)
		}
	}
	t.Logf("%s=%d repeats it", unpackSeedEnv, seed)
	ctx := bounded(t)
	base, err := image.Busybox(ctx, image.Config{})
	if err != nil {
		t.Fatal(err)
	}
	plain := testnode.Start(t, node.Options{})
	client := testnode.Dial(t, plain.Runtime.Endpoint())
	img, err := layers.Append(base, seed, count-1)
	if err != nil {
		t.Fatal(err)
	}
	plain.Push(ctx, t, awkward(seed), img)
	testnode.Pull(ctx, t, client, awkward(seed))
	want := rootfs(t, plain.Runtime, runOf(ctx, t, plain, client, seed)())
	if marks := layersOf(want); len(want) < 300 || len(marks) != count-1 {
		t.Fatalf("%d names and the layers %v, which is not the image", len(want), marks)
	}
	for _, tc := range []struct {
		name    string
		kind    disk.FS
		unpacks int
		// late: the image is pulled before the split snapshotter is installed.
		late bool
		// apart: all layers are started without a parent.
		apart bool
	}{
		{"sequential on ext4", disk.Ext4, 1, false, false},
		{"sequential on xfs", disk.XFS, 1, false, false},
		{"parallel on ext4", disk.Ext4, 4, false, true},
		{"parallel on xfs", disk.XFS, 4, false, true},
		{"at creation", disk.XFS, 1, true, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			if tc.name != "parallel on ext4" {
				need.Long(t)
			}
			n := prepareSplit(t, tc.kind)
			ctx := bounded(t)
			n.Push(ctx, t, awkward(seed), img)
			if tc.late {
				testnode.Pull(ctx, t, n.Client, awkward(seed))
			}
			n.migrate(ctx, t, tc.unpacks)
			start := runOf(ctx, t, n.Node, n.Client, seed)
			parents := extractions(ctx, t, n.Client.Conn())
			if !tc.late {
				testnode.Pull(ctx, t, n.Client, awkward(seed))
			}
			id := start()
			begun := parents()
			if d := tree.Compare(want, rootfs(t, n.Runtime, id)); len(d) > 0 {
				t.Errorf("%s=%d: the split snapshotter's (second) differs from overlayfs's (first) in %d points:\n%s", unpackSeedEnv, seed, len(d), strings.Join(d[:min(20, len(d))], "\n"))
			}
			without := 0
			for _, p := range begun {
				if p == "" {
					without++
				}
			}
			if tc.apart && without != len(begun) || !tc.apart && without > 1 || len(begun) < count-1 {
				t.Errorf("%s=%d: %d of %d layers were begun without a parent", unpackSeedEnv, seed, without, len(begun))
			}
		})
	}
}

// runOf runs a pod, which unpacks the sandbox's image, and returns a function that starts a
// container of a difficult image in it.
func runOf(ctx context.Context, t *testing.T, n *testnode.Node, client *pod.Client, seed uint64) (start func() (id string)) {
	t.Helper()
	p := testnode.Sandbox(ctx, t, client, n.PodSpec(fmt.Sprintf("p%d", seed)))
	return func() string {
		t.Helper()
		id, err := p.Start(ctx, pod.ContainerSpec{Name: "c", Image: awkward(seed), Command: []string{"sh", "-c", "exec sleep 100000"}})
		if err != nil {
			t.Fatal(err)
		}
		return id
	}
}

func awkward(seed uint64) string { return fmt.Sprintf("example.org/awkward:%d", seed) }

// layersOf lists the marker files that each layer of the image leaves.
func layersOf(t tree.Tree) []string {
	var out []string
	for _, name := range slices.Sorted(maps.Keys(t)) {
		if strings.HasPrefix(name, layers.Top+"/layer-") && t[name].Mode.Type() == fs.FileMode(0) {
			out = append(out, name)
		}
	}
	return out
}
