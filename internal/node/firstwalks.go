package node

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/fsstats/walk"
)

const (
	// A command walks treesAtOnce folders of a filesystem at a time, each with up to [Workers]. A disk across a
	// network needs that many requests in flight.
	treesAtOnce = 4
	// Workers is how many workers walk a folder while a person waits.
	Workers = 16
	// twiceWithin is how long a walk may take for a folder that changes to get a second one. Of a larger one only the
	// files that were being written, and their folders, get a second look.
	twiceWithin = 2 * time.Second
)

// firstWalks are the walks of a [Once]: fast ones, of which the first two of each folder are kept.
type firstWalks struct {
	// ended says that further walks are ordinary ones.
	ended atomic.Bool

	mu    sync.Mutex
	parts map[index.Key]*firstWalk // guarded by mu
}

type firstWalk struct {
	progress walk.Progress
	// again is the progress of later walks.
	again         walk.Progress
	first, second *walk.Result
	// live is the growth of the first one's live files, in place of a second walk; nil if it is not known.
	live *Rate
	// wanted says that the index was asked for the second walk.
	wanted bool
}

// measure is the index's MeasureFunc.
func (f *firstWalks) measure(ctx context.Context, what index.Subject) (index.Figure, error) {
	if f.ended.Load() {
		return index.Walk(ctx, what)
	}
	f.mu.Lock()
	w := f.parts[what.Key]
	if w == nil {
		w = &firstWalk{}
		f.parts[what.Key] = w
	}
	progress := &w.progress
	if w.first != nil {
		progress = &w.again
	}
	f.mu.Unlock()
	folders := liveFolders{used: usedAt}
	r, err := walk.Measure(ctx, what.Path, walk.Options{Without: what.Without, Workers: Workers, Progress: progress, Ranking: what.Ranking, Changes: true, LiveIn: folders.note})
	var live *Rate
	if err == nil && r.Finished.Sub(r.Started) > twiceWithin {
		since, rate := folders.growth(ctx, r.Live)
		r.Bytes, r.Inodes, live = r.Bytes+since.bytes, r.Inodes+since.inodes, &rate
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case err != nil:
	case w.first == nil:
		w.first, w.live = &r, live
	case r.Started.Sub(w.first.Started) >= lookGap/2:
		w.second = &r
	}
	return index.Figure{Bytes: r.Bytes, Inodes: r.Inodes, Started: r.Started, Finished: r.Finished, How: index.Walked, Partial: r.Partial}, err
}

// due returns the folders whose second look has to be asked for now, and all that are waiting for theirs.
func (f *firstWalks) due() (due []index.Key, waiting map[index.Key]bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	waiting = map[index.Key]bool{}
	for key, w := range f.parts {
		if w.first == nil || w.second != nil || w.live != nil || w.first.Started.Sub(w.first.Changed) > walk.LiveFor {
			continue
		}
		if waiting[key] = true; !w.wanted && time.Since(w.first.Started) >= lookGap {
			due, w.wanted = append(due, key), true
		}
	}
	return due, waiting
}

// rate is the growth of a folder that has had a second look.
func (f *firstWalks) rate(key index.Key) (_ Rate, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	w := f.parts[key]
	if w != nil && w.live != nil {
		return *w.live, true
	}
	if w == nil || w.second == nil || w.first.Partial || w.second.Partial {
		return Rate{}, false
	}
	seen := func(r *walk.Result) sighting { return sighting{amount{r.Bytes, r.Inodes}, r.Preallocated, r.Started} }
	return seen(w.second).since(seen(w.first)), true
}

func (f *firstWalks) counted() (inodes int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, w := range f.parts {
		inodes += w.progress.Inodes.Load() + w.again.Inodes.Load()
	}
	return inodes
}

// soFar is a view in which the folders that are being walked have what was counted so far, as a lower bound.
func (f *firstWalks) soFar(v *index.View) *index.View {
	f.mu.Lock()
	defer f.mu.Unlock()
	out := *v
	out.Owners = slices.Clone(v.Owners)
	for i, owner := range v.Owners {
		out.Owners[i].Parts = slices.Clone(owner.Parts)
		for j, p := range owner.Parts {
			if w := f.parts[index.Key{Kind: owner.Kind, ID: owner.ID, Part: p.Name}]; w != nil && p.Figure == nil && !p.Gone {
				out.Owners[i].Parts[j].Unmoved = v.At
				out.Owners[i].Parts[j].Figure = &index.Figure{
					Bytes: w.progress.Bytes.Load(), Inodes: w.progress.Inodes.Load(), Started: v.At, Finished: v.At, How: index.Walked, Partial: true,
				}
			}
		}
	}
	return &out
}
