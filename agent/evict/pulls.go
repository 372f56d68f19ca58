package evict

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/agent/evict/pullroom"
	"github.com/cleave-cri/cleave/agent/node"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/proxy"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
	"github.com/cleave-cri/cleave/snapshot/registry"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
)

// Pulls makes room for an image before it is pulled (images.roomBeforePull).
type Pulls struct {
	loop     *Loop
	node     node.Live
	pictures reclaim.Pictures
	store    *snapshot.Store
	registry *registry.Client
	// namespace is the CRI's in containerd, snapshotter the one that pods get.
	namespace, snapshotter string
	room                   *pullroom.Maker
}

// NewPulls returns Pulls that delete with a loop, and tells the loop of them.
func NewPulls(loop *Loop, n node.Live, pictures reclaim.Pictures, runtime *grpc.ClientConn, namespace, snapshotter string) *Pulls {
	p := &Pulls{loop: loop, node: n, pictures: pictures, store: snapshot.NewStore(runtime, namespace), registry: registry.New(), namespace: namespace, snapshotter: snapshotter}
	p.room = pullroom.New(pullroom.Parts{
		Acts: func() bool { return loop.MayAct() == nil }, Disks: p.disks, Store: p.missing, Layers: p.layers, Reclaimable: p.removeDeadAndEstimate, Free: p.free, Log: loop.Log,
	})
	loop.Fits = p.room.Fits
	return p
}

// Configure has pulls wait for room, after they have locked their own image.
func (p *Pulls) Configure(c *proxy.Config) {
	const method = runtimeapi.ImageService_PullImage_FullMethodName
	c.Holds[method] = proxy.ChainHolds(c.Holds[method], p.room.Hold)
	c.HoldLimits = map[string]time.Duration{method: pullroom.Limit}
}

func (p *Pulls) layers(ctx context.Context, r *runtimeapi.PullImageRequest) ([]inventory.PullLayer, error) {
	path, err := p.configPath(ctx)
	if err != nil {
		return nil, fmt.Errorf("find containerd's mirrors: %w", err)
	}
	return p.registry.Layers(ctx, path, r)
}

// configPath asks containerd for its registry.config_path, or else reads its files.
func (p *Pulls) configPath(ctx context.Context) (string, error) {
	if path, reported, err := p.store.RegistryConfigPath(ctx); err != nil || reported {
		return path, err
	}
	id, err := p.store.Identity(ctx)
	if err != nil {
		return "", err
	}
	arguments, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", id.PID))
	if err != nil {
		return "", err
	}
	return ctdconfig.RegistryConfigPath(cmp.Or(ctdconfig.MainFileOf(strings.Split(string(arguments), "\x00")), ctdconfig.DefaultMainFile))
}

func (p *Pulls) missing(ctx context.Context) (pullroom.Missing, error) {
	p.pictures.Forget(ctx) // downloads have no events (CTD-92)
	picture, err := p.pictures.Picture(ctx, 0, nil)
	if err != nil {
		return nil, err
	}
	estimate, err := picture.Pulls(p.namespace, p.snapshotter)
	return estimate.Missing, err
}

// disks are imagefs, and the filesystem of the content store if it has another role.
func (p *Pulls) disks(ctx context.Context) (out []pullroom.Disk, _ error) {
	state, last := p.node.State(), p.loop.Status().Pass
	layout := node.Detected(state.Layout)
	if layout == nil || last == nil || state.Facts.Images.Guessed {
		return nil, errors.New("the filesystem layout or the kubelet's thresholds are unknown")
	}
	now, err := p.node.Poll()
	if err != nil {
		return nil, err
	}
	root, err := p.store.ContentRoot(ctx)
	if err != nil || root == "" {
		return nil, cmp.Or(err, errors.New("containerd does not say where its content store is"))
	}
	content, err := p.node.FilesystemOf(root)
	if err != nil {
		return nil, err
	}
	signals := []engine.Signal{engine.ImageFSAvailable, engine.NodeFSAvailable, engine.ContainerFSAvailable}
	for _, signal := range signals {
		f, err := p.node.Filesystem(signal)
		if err != nil {
			return nil, err
		}
		d := pullroom.Disk{
			Signal: signal, Mountpoint: f.Mountpoint, Downloads: f.Device == content.Device, Layers: signal == engine.ImageFSAvailable,
			FreeBytes: toInt64(f.FreeBytes), RoomBytes: toInt64(f.AvailableBytes) - engine.PullLine(last.Config.Thresholds, signal, layout.WithThirdDisk(), now.Observe()),
		}
		for _, other := range signals {
			if p.node.Has(signal, node.RoleOf(other)) {
				d.Signals = append(d.Signals, other)
			}
		}
		if d.Downloads {
			return append(out, d), nil
		}
		if d.Layers {
			out = append(out, d)
		}
	}
	return out, nil
}

// kinds are the kinds of reclaim for a pull. Logs are last: they can't be fetched again.
func (p *Pulls) kinds(on engine.Signal) []engine.Reclaim {
	return slices.DeleteFunc([]engine.Reclaim{engine.DeadContainers, engine.UnusedImages, engine.OldLogs}, func(kind engine.Reclaim) bool {
		return kind == engine.DeadContainers && !p.node.Has(on, fsstats.ContainerFS)
	})
}

func (p *Pulls) removeDeadAndEstimate(ctx context.Context, on engine.Signal) (bytes int64, _ error) {
	for _, kind := range p.kinds(on) {
		target := control.Target{Kind: kind, Signal: on, NeedBytes: garbage.Everything, Urgency: control.Pressure}
		if kind == engine.DeadContainers { // the images that they use count only when they are gone
			if _, err := p.loop.ReclaimNow(ctx, target, "(before a pull)"); err != nil {
				return 0, err
			}
			continue
		}
		step, err := p.loop.Reclaimer.Plan(ctx, target)
		if err != nil {
			return 0, err
		}
		for _, i := range step.Items {
			bytes += *cmp.Or(i.ExpectedBytes, new(int64))
		}
	}
	return bytes, nil
}

func (p *Pulls) free(ctx context.Context, on engine.Signal, needBytes int64, why string) (bytes int64, _ error) {
	for _, kind := range p.kinds(on) {
		if bytes >= needBytes {
			break
		}
		step, err := p.loop.ReclaimNow(ctx, control.Target{Kind: kind, Signal: on, NeedBytes: needBytes - bytes, Urgency: control.Pressure}, why)
		if err != nil {
			return bytes, err
		}
		for _, i := range step.Items {
			if i.ActualBytes != nil {
				bytes += *cmp.Or(i.ExpectedBytes, i.ActualBytes)
			}
		}
		if len(step.Items) > 0 {
			p.pictures.Forget(ctx) // images may have lost their users
		}
	}
	return bytes, nil
}
