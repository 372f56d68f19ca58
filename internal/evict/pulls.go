package evict

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/clamp"
	"github.com/cleave-cri/cleave/internal/evict/pullroom"
	"github.com/cleave-cri/cleave/internal/mirrors"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/proxy"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
	"github.com/cleave-cri/cleave/snapshot/registry"
)

// contentRootFor is how long the place of containerd's content store is not asked for again.
const contentRootFor = time.Minute

// Pulls connects a [pullroom.Guard] to the node, to containerd and to the proxy.
type Pulls struct {
	*pullroom.Guard
	loop     *Loop
	node     node.Live
	pictures reclaim.Pictures
	store    *snapshot.Store
	registry *registry.Client
	// namespace is the CRI's in containerd, snapshotter the one that pods get.
	namespace, snapshotter string
	contentRoot            atomic.Pointer[contentRoot]
	// draining is set by [Pulls.Drain].
	draining atomic.Bool
}

type contentRoot struct {
	path string
	at   time.Time
}

// NewPulls returns Pulls that delete with a loop, and tells the loop of them. They ask registries only
// with images.roomBeforePull. refused is [pullroom.Parts.Refused].
func NewPulls(cfg config.Config, loop *Loop, n node.Live, pictures reclaim.Pictures, runtime *grpc.ClientConn, snapshotter string, refused func(pullroom.Refusal)) *Pulls {
	namespace := cfg.Runtime.Namespace
	p := &Pulls{loop: loop, node: n, pictures: pictures, store: snapshot.NewStore(runtime, namespace), namespace: namespace, snapshotter: snapshotter}
	parts := pullroom.Parts{
		Acts:   func() bool { return loop.MayAct() == nil || p.draining.Load() },
		Exempt: func(pod *runtimeapi.PodSandboxConfig) bool { return exempt(n.Pods(), pod) },
		Disks:  p.disks, Estimator: p.estimator, Runtime: p.store, Reclaimable: p.reclaimable, Free: p.free, Refused: refused, Log: loop.Log,
	}
	if cfg.Images.RoomBeforePull {
		p.registry, parts.Layers = registry.New(), p.layers
	}
	p.Guard = pullroom.New(parts)
	loop.Fits = p.Fits
	return p
}

// Configure has the proxy show pulls to the guard, after they have locked their own image.
func (p *Pulls) Configure(c *proxy.Config) {
	const method = runtimeapi.ImageService_PullImage_FullMethodName
	c.Watches = map[string]proxy.WatchFunc{method: p.Hold}
	c.Limit(method, pullroom.Limit)
}

// Drain is called before the loop ends. If pulls are stopped now, those in flight still are afterwards: a
// successor does not see them. Nothing more is deleted for them.
func (p *Pulls) Drain() { p.draining.Store(p.loop.MayAct() == nil) }

// exempt says whether a pull is for a pod that is critical or static, or may be so.
func exempt(pods kube.View, pod *runtimeapi.PodSandboxConfig) bool {
	m := pod.GetMetadata()
	if m.GetUid() == "" {
		return false // it is for no pod
	}
	known, ok := pods.Pod(m.GetUid(), m.GetNamespace(), m.GetName())
	return !ok || known.Pod.Protected() != ""
}

func (p *Pulls) layers(ctx context.Context, r *runtimeapi.PullImageRequest) ([]inventory.PullLayer, error) {
	folders, environ, err := mirrors.Of(ctx, p.store)
	if err != nil {
		return nil, fmt.Errorf("find containerd's mirrors: %w", err)
	}
	return p.registry.Layers(ctx, folders, environ, r)
}

func (p *Pulls) estimator(ctx context.Context, from time.Time) (inventory.Pulls, error) {
	p.pictures.Forget(ctx) // downloads have no events (CTD-92)
	picture, err := p.pictures.Picture(ctx, 0, nil)
	if err != nil {
		return inventory.Pulls{}, err
	}
	return picture.Pulls(p.namespace, p.snapshotter, from)
}

// contentStore is the filesystem of containerd's downloads.
func (p *Pulls) contentStore(ctx context.Context) (fsstats.Filesystem, error) {
	root := p.contentRoot.Load()
	if root == nil || time.Since(root.at) > contentRootFor {
		path, err := p.store.ContentRoot(ctx)
		if err != nil || path == "" {
			return fsstats.Filesystem{}, cmp.Or(err, errors.New("containerd does not say where its content store is"))
		}
		root = &contentRoot{path, time.Now()}
		p.contentRoot.Store(root)
	}
	return p.node.FilesystemOf(root.path)
}

// disks are the space and the inodes of imagefs, and the space of the content store's filesystem if that
// has another role.
func (p *Pulls) disks(ctx context.Context) (out []control.PullDisk, _ error) {
	state := p.node.State()
	detected := node.Detected(state.Layout)
	if detected == nil || state.Kubelet.Known() != nil || state.Facts.Images.Guessed {
		return nil, errors.New("the filesystem layout or the kubelet's thresholds are unknown")
	}
	content, err := p.contentStore(ctx)
	if err != nil {
		return nil, err
	}
	now, err := p.node.Poll()
	if err != nil {
		return nil, err
	}
	seen := now.Observe()
	disk := func(signal engine.Signal, f fsstats.Filesystem) control.PullDisk {
		d := control.NewPullDisk(state.Kubelet.Thresholds, signal, detected.WithThirdDisk(), seen, p.node.Has(signal, fsstats.Logs))
		if d.Mountpoint = f.Mountpoint; !d.Inodes() {
			d.Downloads, d.Reserved = f.Device == content.Device, clamp.Int64(f.FreeBytes)-clamp.Int64(f.AvailableBytes)
		}
		return d
	}
	for _, signal := range []engine.Signal{engine.ImageFSAvailable, engine.NodeFSAvailable, engine.ContainerFSAvailable} {
		f, err := p.node.Filesystem(signal)
		if err != nil {
			return nil, err
		}
		d := disk(signal, f)
		if d.Layers || d.Downloads {
			out = append(out, d)
		}
		if d.Layers && seen[engine.ImageFSInodesFree].Capacity > 0 {
			out = append(out, disk(engine.ImageFSInodesFree, f))
		}
		if d.Downloads {
			break
		}
	}
	return out, nil
}

// leftToKubelet is the space of the images that a plan has left out because cleave has just started, and that
// the kubelet is sure to delete at its threshold. It counts as room for a pull.
func leftToKubelet(planned error) (bytes int64, ok bool) {
	left, ok := errors.AsType[control.LeftToKubeletError](planned)
	if !ok || !errors.Is(left, control.ErrTooEarly) || left.Sure == garbage.Everything {
		return 0, false
	}
	return left.Sure, true
}

// reclaimable is [pullroom.Parts.Reclaimable].
func (p *Pulls) reclaimable(ctx context.Context, on control.PullDisk) (bytes int64, _ error) {
	for _, t := range on.Targets() {
		if t.Kind == engine.UnusedImages {
			continue // the remaining images include them
		}
		step, err := p.loop.Reclaimer.Plan(ctx, t)
		if left, ok := leftToKubelet(err); ok {
			bytes += left
		} else if err != nil {
			return 0, err
		}
		for _, i := range step.Items {
			bytes += *cmp.Or(i.ExpectedBytes, new(int64))
		}
		if t.Kind != engine.DeadContainers || len(step.Items) == 0 {
			continue
		}
		f, err := p.node.Filesystem(on.Signal)
		if err != nil {
			return 0, err
		}
		picture, err := p.pictures.Picture(ctx, 0, nil)
		if err != nil {
			return 0, err
		}
		bytes += heldByDead(picture.Images, step.Items, f.Device.String())
	}
	return bytes, nil
}

// heldByDead is what the images take on a filesystem that only these dead containers use. No plan has them
// until the containers are gone.
func heldByDead(images []inventory.Image, dead []record.Item, filesystem string) (bytes int64) {
	lives := func(u inventory.User) bool {
		return !slices.ContainsFunc(dead, func(i record.Item) bool { return i.ID == u.ID })
	}
	for _, image := range images {
		if len(image.Users) > 0 && !image.Pinned && !slices.ContainsFunc(image.Users, lives) {
			bytes += image.Nominal.On(filesystem).Bytes
		}
	}
	return bytes
}

// free is [pullroom.Parts.Free]. It fails, so that the pull goes on, as long as the kubelet can make up
// for what the disk lacks.
func (p *Pulls) free(ctx context.Context, on control.PullDisk, needBytes int64, why string) (bytes int64, _ error) {
	var leftBytes int64
	for _, t := range on.Targets() {
		if t.NeedBytes = needBytes - bytes; t.NeedBytes <= 0 {
			break
		}
		step, err := p.loop.ReclaimNow(ctx, t, why)
		if left, ok := leftToKubelet(err); ok {
			leftBytes = left
		} else if err != nil && !errors.Is(err, ErrNotActing) { // a retry within seconds would not help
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
	if bytes < needBytes && leftBytes > 0 && on.Spare()+bytes+leftBytes >= 0 {
		return bytes, control.ErrTooEarly
	}
	return bytes, nil
}
