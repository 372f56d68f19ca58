package pullroom

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

const (
	mib = 1 << 20
	// The disk of a node, in MiB. Deleting begins at 110, and makes room down to 120.
	threshold, margin = 100, 20
	// stopped is how low a disk gets until a pull has been stopped.
	stopped = threshold - 3
	// A pull writes 1 MiB in each step.
	step = 10 * time.Millisecond
)

// node has one disk, and a containerd that pulls to it. Its figures are MiB. Layers are estimated to unpack to
// twice their download.
type node struct {
	t *testing.T
	*Guard

	mu                               sync.Mutex
	available, lowest, unused, freed int64
	written                          map[string]int64 // by lease
	leases                           []snapshot.Pull
	reported                         []string
	// leaseAfter is how long containerd takes to make the lease of an image.
	leaseAfter map[string]time.Duration
	// manyFiles says that no pull can be measured in time.
	manyFiles bool
}

// image is pulled for a pod of its name. Its pull writes takes in all.
type image struct {
	name            string
	download, takes int64
}

func (i image) layers() []inventory.PullLayer {
	return []inventory.PullLayer{{Descriptor: inventory.Descriptor{Digest: i.name, SizeBytes: i.download * mib}, ChainID: i.name}}
}

// start runs a guard until the test ends. With a registry, that has these images.
func start(t *testing.T, available, unused int64, registry []image, change func(*Parts)) *node {
	n := &node{t: t, available: available, lowest: available, unused: unused, written: map[string]int64{}}
	p := Parts{
		Acts: func() bool { return true }, Log: zap.NewNop(), Runtime: n,
		Exempt: func(pod *runtimeapi.PodSandboxConfig) bool { return pod.GetMetadata().GetName() == "critical" },
		Disks: func(context.Context) ([]control.PullDisk, error) {
			return []control.PullDisk{{
				Signal: engine.ImageFSAvailable, Layout: engine.Dedicated, Mountpoint: "/disk", Downloads: true, Layers: true, Guarded: true,
				Available: n.take(0) * mib, Hard: threshold * mib, Highest: threshold * mib, Margin: margin * mib,
			}}, nil
		},
		Claim: func(context.Context, *runtimeapi.PodSandboxConfig, control.PullDisk) (Claim, error) {
			return Claim{}, nil
		},
		Estimator: func(context.Context, time.Time) (inventory.Pulls, error) { return inventory.Pulls{Ratio: 2}, nil },
		Reclaimable: func(context.Context, control.PullDisk) (int64, error) {
			n.mu.Lock()
			defer n.mu.Unlock()
			return (n.unused - n.freed) * mib, nil
		},
		Free: func(_ context.Context, _ control.PullDisk, need int64, _ string) (int64, int64, error) {
			n.mu.Lock()
			defer n.mu.Unlock()
			some := min((need+mib-1)/mib, n.unused-n.freed)
			n.freed, n.available = n.freed+some, n.available+some
			return some * mib, 0, nil
		},
		Refused: func(r Refusal, news bool) {
			n.mu.Lock()
			defer n.mu.Unlock()
			if news {
				n.reported = append(n.reported, r.String())
			}
		},
	}
	if registry != nil {
		p.Layers = func(_ context.Context, r *runtimeapi.PullImageRequest) ([]inventory.PullLayer, error) {
			return registry[slices.IndexFunc(registry, func(i image) bool { return i.name == r.GetImage().GetImage() })].layers(), nil
		}
	}
	if change != nil {
		change(&p)
	}
	n.Guard = New(p)
	var running sync.WaitGroup
	running.Go(func() { n.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return n
}

// take takes some of the disk, and returns what is left.
func (n *node) take(some int64) int64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.available -= some
	n.lowest = min(n.lowest, n.available)
	return n.available
}

// pull pulls an image, and says how that ended: pulled, refused, cancelled or full.
func (n *node) pull(i image) string {
	request, err := proto.Marshal(&runtimeapi.PullImageRequest{
		Image:         &runtimeapi.ImageSpec{Image: i.name},
		SandboxConfig: &runtimeapi.PodSandboxConfig{Metadata: &runtimeapi.PodSandboxMetadata{Namespace: "shop", Name: i.name, Uid: i.name}},
	})
	if err != nil {
		n.t.Error(err)
	}
	abort := make(chan error, 1)
	ended, err := n.Hold(n.t.Context(), request, abort)
	if err != nil {
		return "refused"
	}
	defer ended()
	<-time.After(n.leaseAfter[i.name])
	repository, _, _ := strings.Cut(i.name, ":")
	n.mu.Lock()
	lease := fmt.Sprint(len(n.leases))
	n.leases = append(n.leases, snapshot.Pull{Lease: lease, Began: time.Now(), Repositories: []string{"docker.io/library/" + repository}, Layers: i.layers()})
	n.mu.Unlock()
	for range i.takes {
		select {
		case err := <-abort:
			n.t.Log(err)
			<-time.After(step) // for its space to come back
			return "cancelled"
		case <-time.After(step):
		}
		n.mu.Lock()
		n.written[lease]++
		n.mu.Unlock()
		if n.take(1) <= 0 {
			return "full"
		}
	}
	return "pulled"
}

func (n *node) Pulls(_ context.Context, wanted func(string, time.Time) bool) ([]snapshot.Pull, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(n.leases), func(p snapshot.Pull) bool { return !wanted(p.Lease, p.Began) }), nil
}

func (n *node) Written(_ context.Context, p snapshot.Pull) (inventory.PullSize, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.manyFiles {
		return inventory.PullSize{Partial: true}, nil
	}
	return inventory.PullSize{UnpackBytes: n.written[p.Lease] * mib}, nil
}

func (n *node) DiscardPull(_ context.Context, p snapshot.Pull) error {
	<-time.After(step / 2)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.available += n.written[p.Lease]
	delete(n.written, p.Lease)
	return nil
}
