package pullroom

import (
	"context"
	"fmt"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// node has one disk with a line of 10. Each image downloads 100 and unpacks 200.
type node struct {
	mu                  sync.Mutex
	free, unused, freed int64
}

func (n *node) parts() Parts {
	return Parts{
		Acts: func() bool { return true }, Log: zap.NewNop(),
		Disks: func(context.Context) ([]Disk, error) {
			n.mu.Lock()
			defer n.mu.Unlock()
			return []Disk{{Downloads: true, Layers: true, FreeBytes: n.free + n.freed, RoomBytes: n.free + n.freed - 10}}, nil
		},
		Store: func(context.Context) (Missing, error) { return inventory.Pulls{Ratio: 2}.Missing, nil },
		Layers: func(_ context.Context, r *runtimeapi.PullImageRequest) ([]inventory.PullLayer, error) {
			return []inventory.PullLayer{{Descriptor: inventory.Descriptor{Digest: r.Image.Image, SizeBytes: 100}, ChainID: r.Image.Image}}, nil
		},
		Reclaimable: func(context.Context, engine.Signal) (int64, error) { return n.unused - n.freed, nil },
		Free: func(_ context.Context, _ engine.Signal, need int64, _ string) (int64, error) {
			n.mu.Lock()
			defer n.mu.Unlock()
			need = min(need, n.unused-n.freed)
			n.freed += need
			return need, nil
		},
	}
}

func hold(t *testing.T, k *Maker, image int) (func(), error) {
	request, err := proto.Marshal(&runtimeapi.PullImageRequest{Image: &runtimeapi.ImageSpec{Image: fmt.Sprint(image)}})
	if err != nil {
		t.Error(err)
	}
	return k.Hold(t.Context(), request)
}

func TestOnePull(t *testing.T) {
	t.Parallel()
	silent := func(p *Parts) {
		p.Layers = func(ctx context.Context, _ *runtimeapi.PullImageRequest) ([]inventory.PullLayer, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}
	}
	for _, tc := range []struct {
		name                string
		free, unused, freed int64
		change              func(*Parts)
		code                codes.Code
		takes               time.Duration
	}{
		{name: "fits", free: 310, unused: 500},
		{name: "exactly enough goes", free: 50, unused: 500, freed: 260},
		{name: "only the download fits", free: 50, unused: 50, freed: 50},
		{name: "refused, and nothing goes", free: 50, unused: 49, code: codes.ResourceExhausted},
		{name: "paused", unused: 49, change: func(p *Parts) { p.Acts = func() bool { return false } }},
		{name: "silent registry", unused: 500, change: silent, takes: 2 * time.Second},
		{name: "not asked with ample room", free: engine.AmpleBytes + 10, change: silent},
		{name: "panic", unused: 500, change: func(p *Parts) { p.Store = nil }},
		{name: "garbage unknown", unused: 49, change: func(p *Parts) {
			p.Reclaimable = func(context.Context, engine.Signal) (int64, error) { return 0, os.ErrClosed }
		}},
		{name: "present already", unused: 500, change: func(p *Parts) {
			p.Store = func(context.Context) (Missing, error) {
				return func([]inventory.PullLayer) (int64, int64) { return 0, 0 }, nil
			}
		}},
		{name: "two disks, and space comes late", unused: 500, freed: 180 + 1, change: func(p *Parts) {
			p.Disks = func(context.Context) ([]Disk, error) {
				return []Disk{{Layers: true, RoomBytes: 20}, {Downloads: true, FreeBytes: 100, RoomBytes: 99}}, nil
			}
		}},
	} {
		synctest.Test(t, func(t *testing.T) {
			n, began := &node{free: tc.free, unused: tc.unused}, time.Now()
			p := n.parts()
			if tc.change != nil {
				tc.change(&p)
			}
			if _, err := hold(t, New(p), 0); status.Code(err) != tc.code || n.freed != tc.freed || time.Since(began) != tc.takes {
				t.Errorf("%s: freed %d in %s, %v", tc.name, n.freed, time.Since(began), err)
			}
		})
	}
}

func TestPullsAddUpUntilTheyEnd(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := &node{free: 10, unused: 1e6}
		k := New(n.parts())
		for round := range 2 { // the pulls write nothing, so the second round has room
			var pulls sync.WaitGroup
			for i := range 30 {
				pulls.Go(func() {
					ended, err := hold(t, k, 100*round+i%15)
					if err != nil {
						t.Error(err)
						return
					}
					<-time.After(time.Second)
					ended()
				})
			}
			if pulls.Wait(); n.freed != 15*300 {
				t.Errorf("freed %d for 15 images", n.freed)
			}
		}
	})
}
