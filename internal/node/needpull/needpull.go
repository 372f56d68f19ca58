// Package needpull knows the images that containerd reports as present but can't unpack for the split
// snapshotter, because their compressed layers were deleted. The kubelet is told that they are absent,
// so that it pulls them.
package needpull

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/protobuf/proto"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/proxy"
	"github.com/cleave-cri/cleave/snapshot"
)

// retryAfter is the pause after a failed look at containerd's images.
const retryAfter = 2 * time.Second

// lookAgainAfter is the least time between two looks for images that were restored.
const lookAgainAfter = 10 * time.Second

// Images are those that need a pull. They are listed at each connect, and after one was reported absent,
// because an import may have restored it: their number only falls while a containerd runs.
type Images struct {
	conn *grpc.ClientConn
	// find returns these images by ID, with their names.
	find func(context.Context) (map[string][]string, error)
	log  *zap.Logger

	mu     sync.Mutex
	images map[string][]string // guarded by mu
	// asked says that one was reported absent since the last look; guarded by mu.
	asked bool
}

// New returns images of which none is known until they are run.
func New(conn *grpc.ClientConn, cfg config.Config, log *zap.Logger) *Images {
	return &Images{conn: conn, find: finder(conn, cfg), log: log}
}

// Configure adds the corrections to the proxy.
func (n *Images) Configure(c *proxy.Config) {
	for method, fn := range map[string]proxy.AnswerFunc{
		runtimeapi.ImageService_ImageStatus_FullMethodName: n.status,
		runtimeapi.ImageService_PullImage_FullMethodName:   n.pulled,
	} {
		c.Interceptors[method] = proxy.Chain(c.Interceptors[method], fn)
	}
}

func finder(conn *grpc.ClientConn, cfg config.Config) func(context.Context) (map[string][]string, error) {
	ask := node.Mountpoints(conn)
	return func(ctx context.Context) (map[string][]string, error) {
		// The first path is that of the snapshotter that pods get (CTD-3, CTD-4).
		images, _, err := ask(ctx)
		if err != nil {
			return nil, fmt.Errorf("ask for the snapshotter that pods get: %w", err)
		}
		if len(images) == 0 || !cfg.Snapshotter.HasRoot(images[0]) {
			return nil, nil
		}
		contents, err := snapshot.ReadContents(ctx, conn)
		if err != nil {
			return nil, err
		}
		if len(contents.Unread) > 0 {
			return nil, fmt.Errorf("%s", contents.Unread[0])
		}
		return contents.NeedPull(cfg.Runtime.Namespace, snapshot.Split), nil
	}
}

// Run lists them at each connect, until ctx ends.
func (n *Images) Run(ctx context.Context) {
	for ctx.Err() == nil {
		state := n.conn.GetState()
		if state == connectivity.Idle {
			n.conn.Connect()
		}
		if state == connectivity.Ready && !n.look(ctx) {
			wait.For(ctx, retryAfter, nil)
			continue
		}
		for n.stays(ctx, state) {
			n.forgetRestored(ctx)
		}
	}
}

// stays waits for a while, and says whether the connection still has a state.
func (n *Images) stays(ctx context.Context, state connectivity.State) bool {
	while, cancel := context.WithTimeout(ctx, lookAgainAfter)
	defer cancel()
	return !n.conn.WaitForStateChange(while, state) && ctx.Err() == nil
}

// forgetRestored forgets the images that have their layers again, if any was asked for.
func (n *Images) forgetRestored(ctx context.Context) {
	n.mu.Lock()
	asked := n.asked && len(n.images) > 0
	n.asked = false
	n.mu.Unlock()
	if !asked {
		return
	}
	images, err := n.find(ctx)
	if err != nil {
		return // the kubelet asks again
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	maps.DeleteFunc(n.images, func(id string, _ []string) bool {
		_, still := images[id]
		return !still
	})
}

// look reports whether they are known now.
func (n *Images) look(ctx context.Context) bool {
	images, err := n.find(ctx)
	if err != nil {
		n.log.Debug("images that need a pull are unknown", zap.Error(err))
		return false
	}
	if len(images) > 0 {
		n.log.Info("images can't be unpacked for the split snapshotter, because their compressed layers are gone; the kubelet is told to pull them", zap.Int("images", len(images)))
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.images = maps.Clone(images)
	return true
}

// status reports such an image as absent; it is a [proxy.AnswerFunc].
func (n *Images) status(_ context.Context, answer []byte) ([]byte, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.images) == 0 {
		return nil, nil
	}
	var r runtimeapi.ImageStatusResponse
	if err := proto.Unmarshal(answer, &r); err != nil {
		return nil, err
	}
	if _, ok := n.images[r.GetImage().GetId()]; !ok {
		return nil, nil
	}
	n.asked = true
	return proto.Marshal(&runtimeapi.ImageStatusResponse{})
}

// pulled forgets an image once it was pulled; it is a [proxy.AnswerFunc].
func (n *Images) pulled(_ context.Context, answer []byte) ([]byte, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.images) == 0 {
		return nil, nil
	}
	var r runtimeapi.PullImageResponse
	if err := proto.Unmarshal(answer, &r); err != nil {
		return nil, err
	}
	delete(n.images, r.GetImageRef())
	return nil, nil
}
