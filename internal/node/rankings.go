package node

import (
	"context"
	"slices"
	"sync"

	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/fsstats/walk"
)

const (
	// Ranked is how many folders and files of a large tree are kept.
	Ranked = 50
	// LargeTree is the number of inodes from which a tree is large: a smaller one is quick to search, and still cached.
	LargeTree = 20_000
	// mostRankings is how many trees are kept.
	mostRankings = 32
)

// rankings has the largest folders and files of large trees, from the walks that have measured them. A second walk would
// read all of such a tree from the disk again.
type rankings struct {
	measure  index.MeasureFunc
	scarcity *scarcity

	mu sync.Mutex
	// all has the newest last; guarded by mu.
	all []ranking
}

type ranking struct {
	key   index.Key
	path  string
	order walk.Order
	found walk.Largest
}

// Measure is the index's MeasureFunc.
func (r *rankings) Measure(ctx context.Context, what index.Subject) (index.Figure, error) {
	if what.Before != nil && what.Before.Inodes < LargeTree {
		return r.measure(ctx, what)
	}
	order := walk.ByBytes
	if r.scarcity.get(what.FS).inodes {
		order = walk.ByInodes
	}
	what.Ranking = walk.NewRanking(order, Ranked)
	f, err := r.measure(ctx, what)
	if err != nil || f.Partial || f.Inodes < LargeTree {
		return f, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.all = slices.DeleteFunc(r.all, func(old ranking) bool { return old.key == what.Key })
	found := what.Ranking.Largest(walk.Result{Bytes: f.Bytes, Inodes: f.Inodes, Started: f.Started, Finished: f.Finished})
	r.all = append(r.all[max(len(r.all)-mostRankings+1, 0):], ranking{what.Key, what.Path, order, found})
	return f, nil
}

// Largest returns what the last walk of a large tree has found, unless the tree has changed by a hundredth since.
// o may be nil.
func (o *Observer) Largest(path string, order walk.Order) (_ walk.Largest, ok bool) {
	if o == nil {
		return walk.Largest{}, false
	}
	r := o.meter.rankings
	r.mu.Lock()
	defer r.mu.Unlock()
	i := slices.IndexFunc(r.all, func(k ranking) bool { return k.path == path && k.order == order })
	if i < 0 {
		return walk.Largest{}, false
	}
	then := r.all[i]
	owner, _ := o.meter.index.View().Owner(then.key.Kind, then.key.ID)
	part, _ := owner.Part(then.key.Part)
	same := func(now, then int64) bool { return max(now-then, then-now) <= then/100 }
	return then.found, part.Figure != nil && same(part.Figure.Bytes, then.found.Bytes) && same(part.Figure.Inodes, then.found.Inodes)
}
