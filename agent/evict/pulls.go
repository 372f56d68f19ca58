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

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/agent/evict/input"
	"github.com/cleave-cri/cleave/agent/evict/loop"
	"github.com/cleave-cri/cleave/agent/evict/pullroom"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/proxy"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
	"github.com/cleave-cri/cleave/snapshot/registry"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
)

// pulls connects images.roomBeforePull to the node; nil where that is off.
type pulls struct {
	d           *Evictor
	store       *snapshot.Store
	registry    *registry.Client
	snapshotter string
	room        *pullroom.Maker
}

func newPulls(d *Evictor, o Options) *pulls {
	if !o.Config.Images.RoomBeforePull {
		return nil
	}
	p := &pulls{d: d, store: snapshot.NewStore(o.Runtime, o.Config.Runtime.Namespace), registry: registry.New(), snapshotter: o.Snapshotter}
	p.room = pullroom.New(pullroom.Parts{Acts: p.acts, Disks: p.disks, Store: p.missing, Layers: p.layers, Reclaimable: p.reclaimable, Free: p.free, Log: d.log})
	return p
}

// hold has pulls wait for room, after they have locked their own image.
func (p *pulls) hold(c *proxy.Config) {
	if p == nil {
		return
	}
	const method = runtimeapi.ImageService_PullImage_FullMethodName
	c.Holds[method] = proxy.ChainHolds(c.Holds[method], p.room.Hold)
	c.HoldLimits = map[string]time.Duration{method: pullroom.Limit}
}

func (p *pulls) acts() bool { return p.d.acts.Load() && p.d.loop.MayAct() == nil }

func (p *pulls) layers(ctx context.Context, r *runtimeapi.PullImageRequest) ([]inventory.PullLayer, error) {
	path, err := p.configPath(ctx)
	if err != nil {
		return nil, fmt.Errorf("find containerd's mirrors: %w", err)
	}
	return p.registry.Layers(ctx, path, r)
}

// configPath asks containerd for its registry.config_path, or else reads its files.
func (p *pulls) configPath(ctx context.Context) (string, error) {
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

func (p *pulls) missing(ctx context.Context) (pullroom.Missing, error) {
	p.d.stock.Forget(ctx) // downloads have no events (CTD-92)
	picture, err := p.d.stock.Picture(ctx, 0, nil)
	if err != nil {
		return nil, err
	}
	estimate, err := picture.Pulls(p.d.cfg.Runtime.Namespace, p.snapshotter)
	return estimate.Missing, err
}

// disks are imagefs, and the filesystem of the content store if it has another role.
func (p *pulls) disks(ctx context.Context) (out []pullroom.Disk, _ error) {
	state, config := p.d.node.State(), p.d.decidedBy.Load()
	layout := input.Detected(state.Layout)
	if layout == nil || config == nil || state.Facts.Images.Guessed {
		return nil, errors.New("the filesystem layout or the kubelet's thresholds are unknown")
	}
	seen, err := p.d.glance(ctx)
	if err != nil {
		return nil, err
	}
	root, err := p.store.ContentRoot(ctx)
	if err != nil || root == "" {
		return nil, cmp.Or(err, errors.New("containerd does not say where its content store is"))
	}
	content, err := p.d.node.FilesystemOf(root)
	if err != nil {
		return nil, err
	}
	signals := []engine.Signal{engine.ImageFSAvailable, engine.NodeFSAvailable, engine.ContainerFSAvailable}
	for _, signal := range signals {
		f, err := p.d.free(roleOf(signal))
		if err != nil {
			return nil, err
		}
		d := pullroom.Disk{
			Signal: signal, Mountpoint: f.Mountpoint, Downloads: f.Device == content.Device, Layers: signal == engine.ImageFSAvailable,
			FreeBytes: toInt64(f.FreeBytes), RoomBytes: toInt64(f.AvailableBytes) - engine.PullLine(config.Thresholds, signal, layout.WithThirdDisk(), seen),
		}
		for _, other := range signals {
			if p.d.shared(roleOf(signal), roleOf(other)) {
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
func (p *pulls) kinds(on engine.Signal) []engine.Reclaim {
	return slices.DeleteFunc([]engine.Reclaim{engine.DeadContainers, engine.UnusedImages, engine.OldLogs}, func(kind engine.Reclaim) bool {
		return kind == engine.DeadContainers && !p.d.shared(roleOf(on), fsstats.ContainerFS)
	})
}

func (p *pulls) reclaimable(ctx context.Context, on engine.Signal) (bytes int64, _ error) {
	for _, kind := range p.kinds(on) {
		want := loop.Want{Signal: on, NeedBytes: garbage.Everything, Pressure: true}
		if kind == engine.DeadContainers { // the images that they use count only when they are gone
			if _, err := p.d.loop.Ahead(ctx, kind, want, "(before a pull)", p.acts); err != nil {
				return 0, err
			}
			continue
		}
		step, err := p.d.loop.PlanOf(ctx, kind, want)
		if err != nil {
			return 0, err
		}
		for _, i := range step.Items {
			bytes += *cmp.Or(i.ExpectedBytes, new(int64))
		}
	}
	return bytes, nil
}

func (p *pulls) free(ctx context.Context, on engine.Signal, needBytes int64, why string) (bytes int64, _ error) {
	for _, kind := range p.kinds(on) {
		if bytes >= needBytes {
			break
		}
		step, err := p.d.loop.Ahead(ctx, kind, loop.Want{Signal: on, NeedBytes: needBytes - bytes, Pressure: true}, why, p.acts)
		if err != nil {
			return bytes, err
		}
		for _, i := range step.Items {
			if i.ActualBytes != nil {
				bytes += *cmp.Or(i.ExpectedBytes, i.ActualBytes)
			}
		}
		if len(step.Items) > 0 {
			p.d.stock.Forget(ctx) // images may have lost their users
		}
	}
	return bytes, nil
}
