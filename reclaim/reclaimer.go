package reclaim

import (
	"context"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/reclaim/hostfiles"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

const (
	// PictureMaxAge is how long a cached inventory of the store is reused after containerd has reported
	// changes, provided that it lists every image. That is safe because each deletion checks again.
	PictureMaxAge = 5 * time.Second
	// listTimeout bounds listing the runtime's images.
	listTimeout = 5 * time.Second
	// messagesPerSecond are deleted in a row, and then none for the rest of that second: waking up
	// more often costs more than the deletions.
	messagesPerSecond = 4200
)

var (
	errNoKubelet = errors.New("kubelet settings unknown")
	// errBypassed: only the kubelet's calls, from ImageStatus on, show that an image is about to be
	// used (KSS-22).
	errBypassed = errors.New("the kubelet is restarting or does not use cleave for images, so the images that it needs next are unknown")
	errPlanOnly = errors.New("a dry run deletes nothing")
)

// Node is what a Reclaimer has to know about the node.
type Node interface {
	PodFates
	// Filesystem asks the kernel about the filesystem of a signal, FilesystemOf about that of a path.
	Filesystem(engine.Signal) (fsstats.Filesystem, error)
	FilesystemOf(path string) (fsstats.Filesystem, error)
	// LayerBytes is the usage of containers and sandboxes on the filesystem of a signal, by ID.
	LayerBytes(engine.Signal) map[string]int64
	// Lacks is above 0 while the filesystem of a signal is short, or about to be.
	Lacks(engine.Signal) int64
	// Has says whether a role is on the filesystem of a signal.
	Has(engine.Signal, fsstats.Role) bool
	// Settings are the kubelet's; nil while none is known.
	Settings() *kubelet.Settings
	// Proxied says whether all calls of a kubelet pass through cleave.
	Proxied(kubelet.Settings) bool
}

// Pictures has recent pictures of containerd's store; [snapshot.Cache] implements it.
type Pictures interface {
	Picture(ctx context.Context, maxAge time.Duration, enough func(*inventory.Picture) bool) (*inventory.Picture, error)
	Forget(ctx context.Context)
}

// Reclaimer plans and carries out all kinds of reclaim. Plan may be called from several goroutines, but
// [engine.OldMessages] are planned and deleted by one at a time.
type Reclaimer struct {
	Node  Node
	Store Pictures
	// Namespace is the CRI's in containerd. NodeFS is the kubelet's root folder while no kubelet is
	// known: one that has no inodes left does not start.
	Namespace, NodeFS string

	Images     *Images
	Containers *Containers
	Logs       *Logs
	Messages   *Messages
	Orphans    Orphans
	// HostFiles is needed only for targets of that kind.
	HostFiles *HostFiles

	// Demand is set where the pods' specs say which images are needed, and not the kubelet's calls. A [Survey] needs it.
	Demand ImageDemand
	// Registries and FailingPulls show whether an image can be pulled again. Without them containerd's records decide.
	Registries   Registries
	FailingPulls func() FailingPulls
	// PlanOnly has Plan pick images as if the kubelet used cleave. Such a plan is not safe to carry out, so Run fails.
	PlanOnly bool
	// KeepsLastInstance keeps a container's last dead instance on a short disk too, as the kubelet does (CGC-6).
	KeepsLastInstance bool

	// These are needed only for a [Survey]. UsageOf is that of a container or a sandbox, without its logs. HostScopes
	// has a scope without patterns for each of the node's disks.
	StoreOf    func(namespace string) *snapshot.Store
	UsageOf    func(ctx context.Context, id string) []inventory.Figure
	HostScopes func() ([]hostfiles.Scope, error)
	Files      RuntimeFiles

	// explaining is set while the holders of space that did not come free are searched for.
	explaining atomic.Bool
	// stuck are the orphans that could not be deleted for a shortage.
	stuck refusals
}

// Plan picks the items for a target, and changes nothing. A step without a kind says that there was
// nothing to search. An error for images or dead containers wraps [control.ErrUnknown], which blocks
// evictions: deleting them might have been enough, and the kubelet would do so; but see [control.LeftToKubeletError].
// Only cleave deletes logs and files of the host, so an error for them blocks evictions only
// while it is retried.
func (r *Reclaimer) Plan(ctx context.Context, t control.Target) (record.Step, error) {
	return r.plan(ctx, t, false)
}

// Preview is what [Reclaimer.Plan] would pick if the target's filesystem were short.
func (r *Reclaimer) Preview(ctx context.Context, t control.Target) (record.Step, error) {
	return r.plan(ctx, t, true)
}

func (r *Reclaimer) plan(ctx context.Context, t control.Target, assumeShort bool) (step record.Step, err error) {
	switch t.Kind {
	case engine.OldLogs:
		return r.planLogs(ctx, t)
	case engine.HostFiles:
		return r.HostFiles.Plan(ctx, t)
	case engine.Orphans:
		if t.Urgency != control.Routine {
			return r.planOrphans(ctx, t)
		}
		return r.Orphans.Plan(ctx)
	case engine.OldMessages:
		root := r.NodeFS
		if s := r.Node.Settings(); s != nil {
			root = s.RootDir.Value
		}
		r.Messages.Dir = filepath.Join(root, "pods")
		return r.Messages.Plan(ctx)
	}
	switch s := r.Node.Settings(); {
	case s == nil:
		err = errNoKubelet
	case t.Kind == engine.DeadContainers:
		var choice record.ContainerChoice
		choice, err = r.Containers.Choice(ctx, r.containerPolicy(*s), r.Node.LayerBytes(t.Signal), t.Urgency != control.Routine)
		step = record.Step{Kind: t.Kind, Containers: &choice, Items: choice.Items()}
	default:
		step, err = r.planImages(ctx, *s, t, assumeShort)
	}
	if errors.Is(err, control.ErrUnknown) {
		return record.Step{}, err
	}
	if err != nil {
		return record.Step{}, fmt.Errorf("%w: %w", control.ErrUnknown, err)
	}
	return step, nil
}

func (r *Reclaimer) planLogs(ctx context.Context, t control.Target) (record.Step, error) {
	if !r.Node.Has(t.Signal, fsstats.Logs) {
		return record.Step{Kind: t.Kind}, nil // on a separate disk, deleting them would not help
	}
	choice, err := r.Logs.Choice(ctx, t.NeedBytes)
	if err != nil {
		return record.Step{}, err
	}
	return record.Step{Kind: t.Kind, Logs: &choice, Items: choice.Items()}, nil
}

func (r *Reclaimer) planImages(ctx context.Context, s kubelet.Settings, t control.Target, assumeShort bool) (record.Step, error) {
	if t.ByAge != nil {
		// Images are always listed, to record when each was last used. The relations between their
		// layers are read only if one may be too old.
		listed, err := r.Images.Choice(ctx, ImagePolicy(s), ImageInventory{}, garbage.Everything)
		for key := range listed.Kept { // all images without a container, because nothing else is known of them here
			delete(listed.InUse, key)
		}
		if len(listed.Kept) > 0 {
			r.askAhead(ctx, t.Signal)
		}
		if listed.ByAge = t.ByAge; err != nil || len(listed.TooOld()) == 0 {
			return record.Step{}, err
		}
	}
	choice, facts, err := r.imageChoice(ctx, s, t, assumeShort)
	if err == nil && len(choice.Items()) == 0 && r.othersRemove(t) {
		err = control.ErrOthersRemove
	}
	choice.ByAge = t.ByAge
	items := choice.Items()
	for i, item := range items {
		if assumeShort && facts[item.ID].origin.kind == UnpullableImages { // only in a preview: Run uses the note for the outcome
			items[i].Note = errNotPullable.Error()
		}
	}
	return record.Step{Kind: engine.UnusedImages, Images: &choice, Items: items}, err
}

// othersRemove says that an eviction for a target has to wait, because another program is removing images: their
// space may be enough.
func (r *Reclaimer) othersRemove(t control.Target) bool {
	return t.Urgency != control.Routine && r.Images.Lock.Removing()
}

// imageChoice reads the candidates: the images, with their layers and blobs as far as these are on the
// target's filesystem.
func (r *Reclaimer) imageChoice(ctx context.Context, s kubelet.Settings, t control.Target, assumeShort bool) (record.ImageChoice, map[string]ImageFacts, error) {
	f, err := r.Node.Filesystem(t.Signal)
	if err != nil {
		return record.ImageChoice{}, nil, err
	}
	listing, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	images, err := r.Images.list(listing)
	if err != nil {
		return record.ImageChoice{}, nil, err
	}
	picture, err := r.Store.Picture(listing, PictureMaxAge, func(p *inventory.Picture) bool {
		return !slices.ContainsFunc(images, func(i *runtimeapi.Image) bool {
			_, ok := p.Image(inventory.Key{Namespace: r.Namespace, ID: i.GetId()})
			return !ok
		})
	})
	if err != nil {
		return record.ImageChoice{}, nil, err
	}
	var known ImageInventory
	imagefs := r.Node.Has(t.Signal, fsstats.ImageFS)
	if imagefs {
		known = InventoryOf(picture, r.Namespace, f.Device.String())
	} else {
		known = inventoryOutside(picture, r.Namespace, f.Device.String(), t.Signal.Resource())
	}
	filling := r.filling(t.Signal, f)
	r.addOrigins(ctx, picture, known.Facts, func() bool { return assumeShort || filling() })
	known.Routine = t.Urgency == control.Routine
	known.Spare = !known.Routine && t.Kind == engine.UnusedImages
	known.Short = !known.Spare && !known.Routine && (assumeShort || r.Node.Lacks(t.Signal) > 0)
	choice, err := r.Images.Choice(ctx, ImagePolicy(s), known, t.NeedBytes)
	if why := r.mayNotDelete(s, t); why != nil && err == nil {
		var most, sure int64
		var some bool
		if imagefs { // the kubelet deletes images for no other filesystem (REC-2, REC-3)
			most, sure, some = r.kubeletFrees(s, picture, choice, f, t.Signal)
		}
		if r.othersRemove(t) {
			err = control.ErrOthersRemove
		} else if some || len(choice.Items()) > 0 {
			err = control.LeftToKubeletError{Why: why, Frees: most, Sure: sure}
		}
	}
	return choice, known.Facts, err
}

// mayNotDelete says why no image may be deleted; nil if some may. A routine collection that is too early just finds none.
func (r *Reclaimer) mayNotDelete(s kubelet.Settings, t control.Target) error {
	if !r.PlanOnly && r.Demand == nil && !r.Node.Proxied(s) {
		return fmt.Errorf("%w: process %d asks %q for them; set containerRuntimeEndpoint to cleave's socket, and no imageServiceEndpoint", errBypassed, s.PID, s.EffectiveImageEndpoint())
	}
	if blind := r.Images.Lock.Blind(); blind != nil && t.Urgency != control.Routine {
		return fmt.Errorf("%w: %w", control.ErrTooEarly, blind)
	}
	return nil
}

// Run carries out a step that was planned for a target, and returns it with the outcome of each item,
// also with an error. The error wraps [control.ErrUnknown] if the runtime does not answer, or if another
// program is removing the same images.
func (r *Reclaimer) Run(ctx context.Context, t control.Target, step record.Step) (_ record.Step, err error) {
	if r.PlanOnly {
		return step, errPlanOnly
	}
	site := r.site(t.Signal, step)
	if t.Urgency != control.Routine {
		site.Short = func() bool { return r.Node.Lacks(t.Signal) > 0 }
	}
	switch t.Kind {
	case engine.DeadContainers:
		step, err = r.runContainers(ctx, t, site, step)
	case engine.UnusedImages, engine.RemainingImages:
		if step, err = r.Images.Run(ctx, site, step); err != nil {
			r.Store.Forget(ctx) // the picture has proved outdated
			if r.othersRemove(t) {
				err = fmt.Errorf("%w: %w: %w", control.ErrUnknown, control.ErrOthersRemove, err)
			}
		}
	case engine.OldLogs:
		all := !skipsSmall(t, step)
		step, err = runPart(ctx, step, func(i record.Item) bool { return all || worthwhile(i) },
			func(ctx context.Context, part record.Step) (record.Step, error) { return r.Logs.Run(ctx, site, part) })
	case engine.HostFiles:
		step, err = r.HostFiles.Run(ctx, t.Signal, site, step)
	case engine.OldMessages:
		step, err = r.runMessages(ctx, step)
	case engine.Orphans:
		if t.Urgency != control.Routine {
			step, err = r.runOrphans(ctx, site, step)
		} else {
			step, err = r.Orphans.Run(ctx, step)
		}
	}
	if code := status.Code(err); code == codes.Unavailable || code == codes.DeadlineExceeded || code == codes.Canceled {
		err = fmt.Errorf("%w: %w", control.ErrUnknown, err)
	}
	return step, err
}

func (r *Reclaimer) runContainers(ctx context.Context, t control.Target, site Site, step record.Step) (record.Step, error) {
	pick := func(record.Item) bool { return true }
	if skipsSmall(t, step) {
		listing, cancel := context.WithTimeout(ctx, listTimeout)
		defer cancel()
		if picture, err := r.Store.Picture(listing, PictureMaxAge, func(*inventory.Picture) bool { return true }); err == nil {
			pick = worthwhileContainers(step, picture.Images)
		}
	}
	return runPart(ctx, step, pick, func(ctx context.Context, part record.Step) (record.Step, error) {
		if t.Urgency != control.Routine {
			// The cache would still show their images as in use, and a pod would be evicted needlessly.
			defer r.Store.Forget(ctx)
		}
		return r.Containers.Run(ctx, site, part)
	})
}

func (r *Reclaimer) runMessages(ctx context.Context, step record.Step) (record.Step, error) {
	second, deleted := time.NewTicker(time.Second), 0
	defer second.Stop()
	r.Messages.Pace = func(ctx context.Context) error {
		if deleted++; deleted%messagesPerSecond == 0 {
			select {
			case <-second.C:
			case <-ctx.Done():
			}
		}
		return ctx.Err()
	}
	step, err := r.Messages.Run(ctx, step)
	if errors.Is(err, syscall.EROFS) {
		err = fmt.Errorf("%w; if the disk is writable, run `cleave install --yes`, which lets the unit write to %s", err, filepath.Dir(r.Messages.Dir))
	}
	return step, err
}

// site is the filesystem of a signal, for a step.
func (r *Reclaimer) site(signal engine.Signal, step record.Step) Site {
	d := disk{r.Node, signal}
	site := Site{Space: d, Commit: d.commit}
	if f, err := r.Node.Filesystem(signal); err == nil {
		h := holders{node: r.Node, store: r.Store, busy: &r.explaining, device: f.Device}
		if step.Images != nil {
			h.layers = step.Images.Layers
		}
		site.Holders = h
	}
	return site
}

// disk is the [Space] of a signal.
type disk struct {
	node   Node
	signal engine.Signal
}

func (d disk) AvailableBytes(context.Context) (int64, error) {
	f, err := d.node.Filesystem(d.signal)
	return int64(min(f.AvailableBytes, math.MaxInt64)), err
}

func (d disk) commit(ctx context.Context) error {
	f, err := d.node.Filesystem(d.signal)
	if err != nil {
		return err
	}
	return f.Commit(ctx)
}

// ImagePolicy is the kubelet's policy for images, with cleave's improvements.
func ImagePolicy(s kubelet.Settings) garbage.ImagePolicy {
	return garbage.ImagePolicy{
		HighPercent: int(s.ImageGCHighPercent.Value), LowPercent: int(s.ImageGCLowPercent.Value),
		MinAge: s.ImageMinimumGCAge.Value, MaxAge: s.ImageMaximumGCAge.Value, Options: garbage.Cleave(),
	}
}

// containerPolicy is the kubelet's policy for dead containers, with cleave's improvement.
func (r *Reclaimer) containerPolicy(s kubelet.Settings) garbage.ContainerPolicy {
	return garbage.ContainerPolicy{
		MinAge: s.MinimumContainerTTL.Value, PerContainer: int(s.MaxDeadPerContainer.Value), Total: int(s.MaxDeadContainers.Value),
		NoneUnderPressure: !r.KeepsLastInstance,
	}
}
