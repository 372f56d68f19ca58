package node

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/snapshotter"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/split"
)

// reportedUsage asks for the figures of layers that this process does not walk: the split
// snapshotter for its own, whose age it reports, and containerd for the others.
type reportedUsage struct {
	store store
	// usages returns the split snapshotter's figures for its writable snapshots in the runtime's
	// namespace, by key; nil without a split snapshotter.
	usages usagesFunc
	// maxAge is how old a figure from the snapshotter may be.
	maxAge time.Duration
	// period is how often a layer's figure is requested while its filesystem changes.
	period time.Duration
	index  *index.Index
	tell   func()
	// kicks announce new surveys.
	kicks chan struct{}
	// hurried says that the next kick can't wait for the split snapshotter to measure.
	hurried atomic.Bool

	// Used only by the goroutine of run. nextSplitPoll is when the split snapshotter may be asked
	// again: answering may take no more than a twentieth of the time.
	nextSplitPoll time.Time
	figures       map[layerID]index.Figure
	// spaces are the usage of each filesystem when it was last seen to change.
	spaces map[fsstats.Device]sighting
}

// reportedMaxAge is the age at which a figure is requested again even without a sign of a change.
const reportedMaxAge = 10 * time.Minute

// usagesFunc asks the split snapshotter for its figures. That measures nothing.
type usagesFunc func(ctx context.Context) (map[string]index.Figure, error)

func newReportedUsage(store store, usages usagesFunc, maxAge, period time.Duration, x *index.Index, tell func()) *reportedUsage {
	return &reportedUsage{
		store: store, usages: usages, maxAge: maxAge, period: period, index: x, tell: tell, kicks: make(chan struct{}, 1),
		figures: map[layerID]index.Figure{}, spaces: map[fsstats.Device]sighting{},
	}
}

// splitPollEvery is how often the split snapshotter is asked, and splitPauseFactor how many
// times as long as an answer took it is then left alone.
const (
	splitPollEvery   = 2 * time.Second
	splitPauseFactor = 20
)

// run asks after each kick until ctx ends. Unless the node is at rest, it also asks periodically for figures that take no
// measuring.
func (r *reportedUsage) run(ctx context.Context, newest func() *survey, resting func() bool) {
	for {
		var tick <-chan time.Time
		if r.usages != nil {
			tick = time.After(wait.Beat(splitPollEvery))
		}
		select {
		case <-ctx.Done():
			return
		case <-r.kicks:
			s := newest()
			hurried := r.hurried.Swap(false)
			if hurried {
				r.walkSplit(ctx, s.changing())
			}
			if r.round(ctx, s.layers); hurried {
				r.tell()
			}
			r.forget(s.layers)
		case <-tick:
			if !resting() && !time.Now().Before(r.nextSplitPoll) {
				r.round(ctx, newest().changing())
			}
		}
	}
}

// walkSplit walks the split snapshotter's writable layers for a moment, small ones first. It only raises figures:
// those of projects include deleted files, which a walk misses.
func (r *reportedUsage) walkSplit(ctx context.Context, layers []surveyed) {
	ctx, cancel := context.WithTimeout(ctx, hurryEvery/10)
	defer cancel()
	known := func(l surveyed) index.Figure { return r.figures[layerIDOf(l.layer)] }
	layers = slices.DeleteFunc(layers, func(l surveyed) bool { return !l.split || l.layer.Class != snapshot.Container || l.folders.Upper == "" })
	slices.SortFunc(layers, func(a, b surveyed) int { return cmp.Compare(known(a).Inodes, known(b).Inodes) })
	for _, l := range layers {
		f, err := index.Walk(ctx, index.Subject{Path: filepath.Dir(l.folders.Upper)})
		if old := known(l); err == nil && !f.Partial && f.Bytes >= old.Bytes && differ(f, old) {
			f.How = old.How
			r.figures[layerIDOf(l.layer)] = f
		}
	}
}

// changing are the layers that are not committed.
func (s *survey) changing() (out []surveyed) {
	for i := range s.layers {
		if s.layers[i].layer.Class != snapshot.Image {
			out = append(out, s.layers[i])
		}
	}
	return out
}

// forget drops the figures of all other layers.
func (r *reportedUsage) forget(layers []surveyed) {
	there := make(map[layerID]bool, len(layers))
	for i := range layers {
		there[layerIDOf(layers[i].layer)] = layers[i].reported
	}
	maps.DeleteFunc(r.figures, func(id layerID, _ index.Figure) bool { return !there[id] })
}

// round asks for the figures that are due.
func (r *reportedUsage) round(ctx context.Context, layers []surveyed) {
	changed := false
	figures := make([]index.Put, 0, len(layers))
	put := time.Now()
	split := r.splitFigures(ctx)
	for i := range layers {
		l := &layers[i]
		if time.Since(put) >= publishPeriod { // a slow answer does not delay other figures
			r.index.PutAll(figures)
			figures, put = figures[:0], time.Now()
		}
		if !l.reported || l.layer.Class == snapshot.View {
			continue
		}
		id := layerIDOf(l.layer)
		if ctx.Err() != nil {
			return
		}
		figure, known := r.figures[id]
		if own, ok := split[l.layer.Key]; ok && l.split && !isOfTheFuture(own) && (own.Started.After(figure.Started) || isOfTheFuture(figure)) {
			changed = changed || !known || differ(figure, own)
			figure, known = own, true
			r.figures[id] = own
		}
		// Ask containerd: that makes the snapshotter measure again if its figure is too old.
		if !known || r.due(l, figure) {
			got, err := r.ask(ctx, l.layer, l.folders.Image)
			if err == nil {
				figure, changed = got, changed || !known || differ(figure, got)
				r.figures[id] = figure
			} else if !known {
				continue
			}
		}
		// Each time: the index may have learned of the layer only now.
		var fs index.FS
		if l.filesystem != nil {
			fs = fsOf(*l.filesystem)
		}
		figures = append(figures, index.Put{Key: l.key, FS: fs, Figure: figure})
	}
	r.index.PutAll(figures)
	if changed {
		r.tell()
	}
}

func differ(a, b index.Figure) bool { return a.Bytes != b.Bytes || a.Inodes != b.Inodes }

// splitUsages asks the configured split snapshotter; nil if there is none.
func splitUsages(cfg config.Config) usagesFunc {
	if !cfg.Snapshotter.Enabled() {
		return nil
	}
	return func(ctx context.Context) (map[string]index.Figure, error) {
		usages, err := snapshotter.FetchChangingUsage(ctx, cfg.Snapshotter.StatusEndpoint.Path())
		if err != nil {
			return nil, err
		}
		out := make(map[string]index.Figure, len(usages))
		for _, u := range usages {
			if u.Namespace == cfg.Runtime.Namespace && u.Figure != nil {
				out[u.Name] = figureOf(*u.Figure)
			}
		}
		return out, nil
	}
}

// figureOf converts a figure of the split snapshotter. If nothing has changed since,
// its time is the moment up to which that is known.
func figureOf(f split.SnapshotFigure) index.Figure {
	out := index.Figure{Bytes: f.Bytes, Inodes: f.Inodes, Started: f.Started, Finished: f.Finished, How: f.How}
	if out.Started.IsZero() { // a committed layer, which does not change
		out.Started = f.Finished
	}
	if f.StillAt.After(f.Finished) {
		out.Started, out.Finished = f.StillAt, f.StillAt
	}
	return out
}

// splitFigures are the split snapshotter's figures; none if it does not answer, then containerd is asked.
func (r *reportedUsage) splitFigures(ctx context.Context) map[string]index.Figure {
	began := time.Now()
	if r.usages == nil || began.Before(r.nextSplitPoll) {
		return nil
	}
	defer func() {
		if took := time.Since(began); took*splitPauseFactor > splitPollEvery {
			r.nextSplitPoll = time.Now().Add(splitPauseFactor * took)
		}
	}()
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	figures, err := r.usages(ctx)
	if err != nil {
		return nil
	}
	return figures
}

// isOfTheFuture says that the clock was set back after another process produced a
// figure. Until the clock reaches that time again, any newer figure would seem older.
func isOfTheFuture(f index.Figure) bool { return time.Until(f.Finished) > 0 }

// due says whether a figure has to be requested again.
func (r *reportedUsage) due(l *surveyed, f index.Figure) bool {
	age := time.Since(f.Finished)
	if isOfTheFuture(f) {
		return true
	}
	if l.layer.Class == snapshot.Image {
		return !l.split && snapshot.MayGrow(l.layer.Snapshotter) && age >= reportedMaxAge
	}
	if age < r.period {
		return false
	}
	if l.split && r.usages != nil {
		return time.Since(f.Started) > 2*r.maxAge // the snapshotter is behind: it measures by itself once in each maxAge
	}
	return age >= reportedMaxAge || l.filesystem == nil || l.filesystem.CapacityBytes == 0 || !r.movedAt(*l.filesystem).Before(f.Started)
}

// movedAt is when the usage of a filesystem was last seen to change.
func (r *reportedUsage) movedAt(f fsstats.Filesystem) time.Time {
	if last, known := r.spaces[f.Device]; !known || last.amount != usedOf(f) {
		r.spaces[f.Device] = sighting{amount: usedOf(f), at: f.MeasuredAt}
	}
	return r.spaces[f.Device].at
}

// ask takes containerd's figure, which may have been measured up to maxAge ago. For a layer
// in an image file that is not what the file takes, and may be 0, so the file is asked.
func (r *reportedUsage) ask(ctx context.Context, l snapshot.Layer, image string) (index.Figure, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	began := time.Now()
	if bytes, ok := snapshot.BlocksOf(image); ok {
		return index.Figure{Bytes: bytes, Inodes: 1, Started: began, Finished: time.Now()}, nil
	}
	used, err := r.store.Usage(ctx, l)
	if err != nil {
		return index.Figure{}, err
	}
	if used.Bytes < 0 || used.Inodes < 0 {
		return index.Figure{}, errors.New("a figure below zero")
	}
	return index.Figure{Bytes: used.Bytes, Inodes: used.Inodes, Started: began.Add(-r.maxAge), Finished: time.Now()}, nil
}
