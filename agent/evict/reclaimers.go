package evict

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/agent/evict/input"
	"github.com/cleave-cri/cleave/agent/evict/loop"
	imagestore "github.com/cleave-cri/cleave/agent/store"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

var errNoKubelet = errors.New("kubelet settings unknown")

// errPastCleave: between ImageStatus and CreateContainer only the calls show that an image will be
// used (KSS-22).
var errPastCleave = errors.New("no image is deleted: the kubelet is restarting or does not use cleave for images, so the images that it needs next are unknown")

// noPlan marks an error of a plan as one for which no pod is evicted: the plan might have been
// enough. This is for images and dead containers, which the kubelet also deletes itself. Only
// cleave deletes logs: pods are not spared for a folder that can't be read.
func noPlan(err error) (record.Step, error) {
	return record.Step{}, fmt.Errorf("%w: %w", loop.ErrUnknown, err)
}

// pictureMaxAge is how old a picture of the store may be, despite events about later changes, if it
// has all images: each deletion checks everything again.
const pictureMaxAge = 5 * time.Second

// listTimeout bounds listing the runtime's images.
const listTimeout = 5 * time.Second

// settings are the kubelet's.
func (d *Evictor) settings() (kubelet.Settings, error) {
	s := d.kubelet.Load()
	if s == nil {
		return kubelet.Settings{}, errNoKubelet
	}
	return *s, nil
}

// unknown marks errors that mean that the runtime does not answer, and not that the state differs
// from the plan.
func unknown(step record.Step, err error) (record.Step, error) {
	switch status.Code(err) {
	case codes.Unavailable, codes.DeadlineExceeded, codes.Canceled:
		return step, fmt.Errorf("%w: %w", loop.ErrUnknown, err)
	default:
		return step, err
	}
}

// containerReclaimer reclaims dead containers and sandboxes.
type containerReclaimer struct {
	d *Evictor
	x *reclaim.Containers
}

var _ loop.Reclaimer = containerReclaimer{}

// Plan implements [loop.Reclaimer].
func (r containerReclaimer) Plan(ctx context.Context, want loop.Want) (record.Step, error) {
	s, err := r.d.settings()
	if err != nil {
		return noPlan(err)
	}
	choice, err := r.x.Choice(ctx, input.Containers(s), r.d.bytesOf(want.Signal), want.Pressure)
	if err != nil {
		return noPlan(err)
	}
	return record.Step{Kind: engine.DeadContainers, Containers: &choice, Items: choice.Items()}, nil
}

// Run implements [loop.Reclaimer].
func (r containerReclaimer) Run(ctx context.Context, want loop.Want, step record.Step) (record.Step, error) {
	r.d.space.of(want.Signal)
	pick := func(record.Item) bool { return true }
	if hurried(want) {
		listing, cancel := context.WithTimeout(ctx, listTimeout)
		defer cancel()
		if picture, err := r.d.stock.Picture(listing, pictureMaxAge, func(*inventory.Picture) bool { return true }); err == nil {
			pick = worthwhileContainers(step, picture.Images)
		}
	}
	return unknown(runPart(ctx, step, pick, func(ctx context.Context, part record.Step) (record.Step, error) {
		// Their images may be unused now. By an older picture they stay, and a pod is evicted.
		defer r.d.stock.Forget(ctx)
		return r.x.Run(ctx, part)
	}))
}

// imageReclaimer reclaims unused images.
type imageReclaimer struct{ d *Evictor }

var _ loop.Reclaimer = imageReclaimer{}

// Plan implements [loop.Reclaimer].
func (r imageReclaimer) Plan(ctx context.Context, want loop.Want) (record.Step, error) {
	s, err := r.d.settings()
	if err != nil {
		return noPlan(err)
	}
	choice, err := r.d.imageChoice(ctx, s, roleOf(want.Signal), want.NeedBytes)
	if err == nil && len(choice.Kept) > 0 {
		err = r.d.names.Blind() // images may be enough once they may be deleted
	}
	if err != nil {
		return noPlan(err)
	}
	return record.Step{Kind: engine.UnusedImages, Images: &choice, Items: choice.Items()}, nil
}

// Run implements [loop.Reclaimer].
func (r imageReclaimer) Run(ctx context.Context, want loop.Want, step record.Step) (record.Step, error) {
	r.d.space.of(want.Signal)
	return unknown(r.d.removeImages(ctx, step))
}

// imageChoice reads the candidates: the images, with their layers and blobs as far as these are on
// a role's filesystem.
func (d *Evictor) imageChoice(ctx context.Context, s kubelet.Settings, role fsstats.Role, needBytes int64) (record.ImageChoice, error) {
	choice, err := d.allImages(ctx, s, role, needBytes)
	if (kubelet.Reader{}).Uses(s, d.sockets) {
		return choice, err
	}
	return leftToKubelet(choice, err, s)
}

// leftToKubelet is the choice where cleave must not delete images: empty if there are no
// candidates, else an error. The kubelet deletes such images itself once its own threshold is met,
// and no pod is evicted before: so evictions are not blocked for ever.
func leftToKubelet(choice record.ImageChoice, err error, s kubelet.Settings) (record.ImageChoice, error) {
	if err == nil && len(choice.Items()) == 0 {
		return choice, nil
	}
	return record.ImageChoice{}, fmt.Errorf("%w: process %d had the runtime %q; set containerRuntimeEndpoint to cleave's socket, and no imageServiceEndpoint", errPastCleave, s.PID, s.RuntimeEndpoint.Value)
}

func (d *Evictor) allImages(ctx context.Context, s kubelet.Settings, role fsstats.Role, needBytes int64) (record.ImageChoice, error) {
	place, ok := d.node.State().Layout.Get(role)
	if !ok || place.Missing {
		return record.ImageChoice{}, fmt.Errorf("the location of %s is unknown", role)
	}
	listing, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	answer, err := d.removal.CRI.ListImages(listing, &runtimeapi.ListImagesRequest{})
	if err != nil {
		return record.ImageChoice{}, fmt.Errorf("list images: %w", err)
	}
	picture, err := d.stock.Picture(listing, pictureMaxAge, func(p *inventory.Picture) bool {
		return !slices.ContainsFunc(answer.GetImages(), func(i *runtimeapi.Image) bool {
			_, ok := p.Image(inventory.Key{Namespace: d.cfg.Runtime.Namespace, ID: i.GetId()})
			return !ok
		})
	})
	if err != nil {
		return record.ImageChoice{}, err
	}
	choices := imagestore.ForReclaim(picture, d.cfg.Runtime.Namespace, place.Filesystem.Device.String())
	d.picked.Store(&choices.Layers)
	return d.removal.Choice(ctx, input.Images(s), choices, needBytes)
}

// removeImages carries a step out and reports the outcome to the cluster. After an error the last
// picture of the store is outdated.
func (d *Evictor) removeImages(ctx context.Context, step record.Step) (record.Step, error) {
	step, err := d.removal.Run(ctx, step)
	if err != nil {
		d.stock.Forget(ctx)
	}
	if e := removedEvent(step); e != nil {
		d.sendEvent(*e)
	}
	return step, err
}

// logReclaimer reclaims logs of pods that are gone, and rotated logs.
type logReclaimer struct {
	d *Evictor
	x *reclaim.Logs
}

var _ loop.Reclaimer = logReclaimer{}

// Plan implements [loop.Reclaimer].
func (r logReclaimer) Plan(ctx context.Context, want loop.Want) (record.Step, error) {
	if !r.d.shared(roleOf(want.Signal), fsstats.Logs) {
		return record.Step{Kind: engine.OldLogs}, nil // on a separate disk, deleting them would not help
	}
	choice, _, err := r.x.Choice(ctx, want.NeedBytes)
	if err != nil {
		return record.Step{}, err
	}
	return record.Step{Kind: engine.OldLogs, Logs: &choice, Items: choice.Items()}, nil
}

// Run implements [loop.Reclaimer].
func (r logReclaimer) Run(ctx context.Context, want loop.Want, step record.Step) (record.Step, error) {
	r.d.space.of(want.Signal)
	if hurried(want) {
		return unknown(runPart(ctx, step, worthwhile, r.x.Run))
	}
	return unknown(r.x.Run(ctx, step))
}

// imageCollector collects unused images while no disk is short, by the kubelet's thresholds and
// ages (IGC-9 ff.). It is not safe for concurrent use.
type imageCollector struct {
	d *Evictor
	// choice reads the candidates; nil means Evictor.imageChoice.
	choice func(ctx context.Context, s kubelet.Settings, role fsstats.Role, needBytes int64) (record.ImageChoice, error)
	looked time.Time
}

var _ loop.Collector = (*imageCollector)(nil)

func (c *imageCollector) choose(ctx context.Context, s kubelet.Settings, needBytes int64) (record.ImageChoice, error) {
	if c.choice != nil {
		return c.choice(ctx, s, fsstats.ImageFS, needBytes)
	}
	return c.d.imageChoice(ctx, s, fsstats.ImageFS, needBytes)
}

// Name implements [loop.Collector].
func (*imageCollector) Name() string { return "unused images" }

// Plan implements [loop.Collector]. Images that are too old are deleted first; the rest is planned
// the next time.
func (c *imageCollector) Plan(ctx context.Context) (record.Step, error) {
	s, err := c.d.settings()
	if err != nil {
		return record.Step{}, err
	}
	f, err := c.d.free(fsstats.ImageFS)
	if err != nil {
		return record.Step{}, err
	}
	policy := input.Images(s)
	need, err := policy.Need(&f.AvailableBytes, &f.CapacityBytes)
	if err != nil {
		return record.Step{}, err
	}
	now := time.Now()
	due := now.Sub(c.looked) >= imagesEvery
	over := policy.Runs() && need.Over
	if !over && !due {
		return record.Step{}, nil
	}
	c.looked = now
	if step, err := c.aged(ctx, s); err != nil || len(step.Items) > 0 || !over {
		return step, err
	}
	choice, err := c.choose(ctx, s, need.Bytes)
	if err != nil {
		return record.Step{}, err
	}
	return record.Step{Kind: engine.UnusedImages, Images: &choice, Items: choice.Items()}, nil
}

// aged picks the images that are too old. Images are always listed, to record when each was last
// used; the relations between their layers are read only if one may be too old.
func (c *imageCollector) aged(ctx context.Context, s kubelet.Settings) (record.Step, error) {
	seen, err := c.d.removal.Choice(ctx, input.Images(s), reclaim.ImageInventory{}, garbage.Everything)
	if err != nil {
		return record.Step{}, err
	}
	for key := range seen.Kept { // all images without a container, because nothing else is known of them here
		delete(seen.InUse, key)
	}
	// The time from which images are watched: none is deleted for its age before it was watched for
	// that long (IGC-12).
	since := c.d.since()
	if seen.ByAge = &since; len(seen.TooOld()) == 0 {
		return record.Step{}, nil
	}
	choice, err := c.choose(ctx, s, garbage.Everything)
	if err != nil {
		return record.Step{}, err
	}
	choice.ByAge = &since
	return record.Step{Kind: engine.UnusedImages, Images: &choice, Items: choice.Items()}, nil
}

// Run implements [loop.Collector].
func (c *imageCollector) Run(ctx context.Context, step record.Step) (record.Step, error) {
	c.d.space.of(engine.ImageFSAvailable)
	return c.d.removeImages(ctx, step)
}

// containerCollector collects dead containers while no disk is short.
type containerCollector struct {
	d *Evictor
	x *reclaim.Containers
}

var _ loop.Collector = containerCollector{}

// Name implements [loop.Collector].
func (containerCollector) Name() string { return "dead containers" }

// Plan implements [loop.Collector].
func (c containerCollector) Plan(ctx context.Context) (record.Step, error) {
	return containerReclaimer(c).Plan(ctx, loop.Want{Signal: engine.ContainerFSAvailable})
}

// Run implements [loop.Collector].
func (c containerCollector) Run(ctx context.Context, step record.Step) (record.Step, error) {
	c.d.space.of(engine.ContainerFSAvailable)
	return c.x.Run(ctx, step)
}
