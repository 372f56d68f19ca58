package pullroom

import (
	"context"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/internal/lib/wait"
)

// NewImages are those that a pull has created since some time, and that nothing uses yet.
type NewImages interface {
	// Added is what removing one frees on a disk, in its unit; 0 if there is no such image.
	Added(ctx context.Context, image string, since time.Time, on control.PullDisk) (int64, error)
	// Remove says whether no image has that name afterwards.
	Remove(ctx context.Context, image string, since time.Time) (bool, error)
}

// finished is a pull that containerd has completed, and whose caller does not know that yet.
type finished struct {
	size control.PullSize
	// verdict gets nil if it may stay.
	verdict chan *control.PullRefusal
}

func (f *finished) tell(r *control.PullRefusal) {
	select {
	case f.verdict <- r:
	default: // the first counts
	}
}

// shortDisk returns a disk that is below its hard threshold, if one is known to be.
func (g *Guard) shortDisk(ctx context.Context) (none control.PullDisk, _ bool) {
	disks, err := within(ctx, askLimit, g.parts.Disks)
	if i := slices.IndexFunc(disks, func(d control.PullDisk) bool { return d.Available < d.Hard }); err == nil && i >= 0 {
		return disks[i], true
	}
	return none, false
}

// finish delays the end of a pull that has left a disk short, until it is judged as a running one is. A pull can
// complete faster than it can be measured, and neither cleave nor the kubelet would delete its image for minutes.
func (g *Guard) finish(ctx context.Context, p *pull) {
	var k known
	if g.change(func() { k = p.known }); g.parts.NewImages == nil || k.cancelled || k.began.IsZero() || !p.ordinary.Load() || !g.parts.Acts() {
		return
	}
	if d, short := g.shortDisk(ctx); short && d.AtLine(k.Pull) {
		if r := g.judgeFinished(ctx, p, k.began, d); r != nil {
			g.undo(ctx, p, k.began, *r)
		}
	}
}

// judgeFinished hands a pull to the watcher, with the size of its image.
func (g *Guard) judgeFinished(ctx context.Context, p *pull, began time.Time, d control.PullDisk) *control.PullRefusal {
	g.finishing.Add(1)
	defer g.finishing.Add(-1)
	added, err := within(ctx, control.WaitLimit, func(ctx context.Context) (int64, error) { return g.parts.NewImages.Added(ctx, p.image, began, d) })
	if err != nil || added == 0 {
		return nil
	}
	f := &finished{verdict: make(chan *control.PullRefusal, 1)}
	switch {
	case d.Inodes():
		f.size.Inodes = added
	case d.Layers:
		f.size.UnpackBytes = added
	default:
		f.size.DownloadBytes = added
	}
	g.change(func() {
		if p.finished = f; p.cancelled {
			f.tell(nil) // it was stopped as a running one meanwhile
		}
	})
	return g.awaitVerdict(ctx, p, f)
}

// awaitVerdict returns nil if the image stays. Otherwise the pull has been added to discards.
func (g *Guard) awaitVerdict(ctx context.Context, p *pull, f *finished) *control.PullRefusal {
	limited, cancel := context.WithTimeout(ctx, control.WaitLimit)
	defer cancel()
	for short := true; short && len(f.verdict) == 0 && g.parts.Acts() && !g.unable.Load() && wait.For(limited, speedOver, nil); {
		_, short = g.shortDisk(ctx)
	}
	g.change(func() { f.tell(nil); p.answered = true })
	return <-f.verdict
}

// undo removes the image of a finished pull, and only then fails the call: the kubelet uses any image that is present.
func (g *Guard) undo(ctx context.Context, p *pull, began time.Time, r control.PullRefusal) {
	defer g.discards.Add(-1)
	if g.removeImage(ctx, p.image, began) {
		p.abort <- g.refuse(p, r, true)
	}
}

// awaitCleanUp delays the end of a cancelled pull until its data is deleted. It may have completed all the same, and the
// kubelet looks for the image as soon as the call has failed.
func (g *Guard) awaitCleanUp(ctx context.Context, p *pull) {
	var cancelled bool
	if g.change(func() { cancelled = p.cancelled }); cancelled {
		ctx, cancel := context.WithTimeout(ctx, control.WaitLimit)
		defer cancel()
		g.awaitDiscards(ctx)
	}
}

// removeImage removes the image that a stopped pull has created, and says whether the node is without it.
func (g *Guard) removeImage(ctx context.Context, image string, began time.Time) bool {
	var needed bool
	if g.change(func() { needed = g.attempts[image].needed }); needed || g.parts.NewImages == nil {
		return !needed
	}
	removed, err := within(ctx, Limit, func(ctx context.Context) (bool, error) { return g.parts.NewImages.Remove(ctx, image, began) })
	if err != nil {
		g.parts.Log.Warn("removing the image of a pull that does not fit failed, it stays", zap.String("image", image), zap.Error(err))
	}
	return removed
}
