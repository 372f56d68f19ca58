package evict

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/evict/pullroom"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/mirrors"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/proxy"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
	"github.com/cleave-cri/cleave/snapshot/registry"
)

// contentRootFor is how long the place of containerd's content store is not asked for again.
const contentRootFor = time.Minute

// mostReplans bounds the new plans in one deletion for a pull.
const mostReplans = 3

// Pulls connects a [pullroom.Guard] to the node, to containerd and to the proxy.
type Pulls struct {
	*pullroom.Guard

	loop     *Loop
	node     node.Live
	pictures reclaim.Pictures
	store    *snapshot.Store
	registry *registry.Client
	mover    *Mover
	// namespace is the CRI's in containerd, snapshotter the one that pods get.
	namespace, snapshotter string
	contentRoot            atomic.Pointer[contentRoot]
	// draining is set by [Pulls.Drain].
	draining atomic.Bool
	// removing is held by [Pulls.Remove]: of several pulls of one image, the later ones have to find it gone.
	removing sync.Mutex
}

type contentRoot struct {
	path string
	at   time.Time
	// discards is [control.PullDisk.DiscardsDownloads].
	discards bool
}

// PullParts are what [Pulls] work with.
type PullParts struct {
	Loop     *Loop
	Node     node.Live
	Pictures reclaim.Pictures
	Runtime  *grpc.ClientConn
	// Snapshotter is the one that pods get.
	Snapshotter string
	// Mover may be nil.
	Mover *Mover
	// Note is told of each cancellation, and of a pod's first refusal. It must not block.
	Note func(pullroom.Refusal)
}

// NewPulls returns Pulls that delete with a loop, and tells the loop of them. They ask registries only
// with images.roomBeforePull.
func NewPulls(cfg config.Config, with PullParts) *Pulls {
	namespace, loop := cfg.Runtime.Namespace, with.Loop
	p := &Pulls{
		loop: loop, node: with.Node, pictures: with.Pictures, store: snapshot.NewStore(with.Runtime, namespace),
		namespace: namespace, snapshotter: with.Snapshotter,
	}
	parts := pullroom.Parts{
		Acts: p.acts,
		Exempt: func(pod *runtimeapi.PodSandboxConfig) bool {
			return !cfg.Reclaim.StopPulls || exempt(p.node.Pods(), pod)
		},
		Claim: p.claim, Disks: p.disks, Estimator: p.estimator, Runtime: p.store, NewImages: p,
		Reclaimable: p.reclaimable, Free: p.free, Log: loop.Log,
		Refused: func(r pullroom.Refusal, news bool) {
			if p.mover.Move(r); news {
				with.Note(r)
			}
		},
	}
	if cfg.Images.RoomBeforePull {
		p.registry, parts.Layers = registry.New(), p.layers
	}
	if cfg.Reclaim.Evict {
		p.mover = with.Mover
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

func (p *Pulls) acts() bool { return p.loop.MayAct() == nil || p.draining.Load() }

// exempt says whether a pull is for a pod that is critical or static, or may be so.
func exempt(pods kube.View, pod *runtimeapi.PodSandboxConfig) bool {
	m := pod.GetMetadata()
	if m.GetUid() == "" {
		return false // it is for no pod
	}
	known, ok := pods.Pod(m.GetUid(), m.GetNamespace(), m.GetName())
	return !ok || known.Pod.Protected() != ""
}

// Relief is the loop's, which knows nothing of pulls that are being stopped. It does not block.
func (p *Pulls) Relief() control.Relief {
	r := p.loop.Relief()
	if p.Relieving() {
		return r.ByPulls()
	}
	return r
}

// claim is [pullroom.Parts.Claim]. A pull for no pod has none.
func (p *Pulls) claim(ctx context.Context, pod *runtimeapi.PodSandboxConfig, on control.PullDisk) (c pullroom.Claim, _ error) {
	uid := pod.GetMetadata().GetUid()
	if uid == "" {
		return c, nil
	}
	o := p.loop.Node.Observe()
	held, outranked, ok := engine.HeldAhead(o.Input, on.Signal, uid)
	if o.Err != nil || !ok || o.Incomplete != "" {
		return c, cmp.Or(o.Err, errors.New(cmp.Or(o.Incomplete, "the pod is not ranked")))
	}
	own := o.Input.Pods[slices.IndexFunc(o.Input.Pods, func(p engine.Pod) bool { return p.UID == uid })]
	c = pullroom.Claim{Priority: *cmp.Or(own.Priority, new(int32)), Held: held}
	if pod := p.mover.candidate(own); pod != nil {
		c.Movable = pod.ReplacedForFree()
	}
	if len(outranked) == 0 {
		return c, nil
	}
	w, going := p.node.State().Workloads, map[string]bool{}
	for _, s := range w.Sandboxes {
		going[s.ID] = slices.Contains(outranked, s.UID)
	}
	for _, container := range w.Containers {
		going[container.ID] = going[container.SandboxID]
	}
	images, err := p.imagesOf(ctx, going, on)
	c.Held += images
	return c, err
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
		discards, err := mirrors.DiscardsLayers(ctx, p.store)
		root = &contentRoot{path, time.Now(), discards || err != nil} // in doubt a pull has more room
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
		d.DiscardsDownloads = p.contentRoot.Load().discards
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
		dead := map[string]bool{}
		for _, i := range step.Items {
			dead[i.ID] = true
		}
		images, err := p.imagesOf(ctx, dead, on) // no plan has them until the containers are gone
		if err != nil {
			return 0, err
		}
		bytes += images
	}
	return bytes, nil
}

// imagesOf is what the images take on a disk that only these containers use.
func (p *Pulls) imagesOf(ctx context.Context, containers map[string]bool, on control.PullDisk) (int64, error) {
	f, err := p.node.Filesystem(on.Signal)
	if err != nil {
		return 0, err
	}
	picture, err := p.pictures.Picture(ctx, 0, nil)
	if err != nil {
		return 0, err
	}
	bytes, inodes := heldBy(picture.Images, containers, f.Device.String())
	if on.Inodes() {
		return inodes, nil
	}
	return bytes, nil
}

// heldBy sums the images on a filesystem that only these containers use.
func heldBy(images []inventory.Image, containers map[string]bool, filesystem string) (bytes, inodes int64) {
	stays := func(u inventory.User) bool { return !containers[u.ID] }
	for _, image := range images {
		if f := image.Nominal.On(filesystem); len(image.Users) > 0 && !image.Pinned && !slices.ContainsFunc(image.Users, stays) {
			bytes, inodes = bytes+f.Bytes, inodes+f.Inodes
		}
	}
	return bytes, inodes
}

// free is [pullroom.Parts.Free].
func (p *Pulls) free(ctx context.Context, on control.PullDisk, needBytes int64, why string) (bytes, leftBytes int64, _ error) {
	for targets, replans := on.Targets(), 0; len(targets) > 0 && bytes < needBytes; {
		t := targets[0]
		t.NeedBytes = needBytes - bytes
		step, err := p.loop.ReclaimNow(ctx, t, why)
		switch left, ok := leftToKubelet(err); {
		case errors.Is(err, reclaim.ErrStalePlan) && replans < mostReplans: // the controller deletes the same garbage
			replans++
		case ok:
			targets, leftBytes = targets[1:], left
		case err == nil || errors.Is(err, ErrNotActing): // a retry within seconds would not help
			targets = targets[1:]
		default:
			return bytes, 0, err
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
	return bytes, leftBytes, nil
}
