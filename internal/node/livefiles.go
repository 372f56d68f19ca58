package node

import (
	"context"
	"errors"
	"hash/maphash"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/cleave-cri/cleave/fsstats/walk"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/lib/wait"
)

// mostListings and mostNames are how many folders and names of a tree are compared. A name takes 8 bytes.
const mostListings, mostNames = 16, 200_000

// liveFolders has the names in the folders where a walk has met files that were being written.
type liveFolders struct {
	// used is the usage of a folder's filesystem.
	used func(dir string) amount

	mu sync.Mutex
	// Both are guarded by mu.
	all   map[string]*listing
	names int
}

// listing has the sorted hashes of a folder's names.
type listing struct {
	at time.Time
	// used is the filesystem's usage then.
	used   amount
	seed   maphash.Seed
	hashes []uint64
	whole  bool
}

// note is [walk.Options.LiveIn].
func (f *liveFolders) note(dir string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.all == nil {
		f.all = map[string]*listing{}
	}
	if f.all[dir] != nil || len(f.all) == mostListings {
		return
	}
	l := &listing{at: time.Now(), used: f.used(dir), seed: maphash.MakeSeed()}
	l.whole = eachName(dir, func(name string) bool {
		l.hashes, f.names = append(l.hashes, maphash.String(l.seed, name)), f.names+1
		return f.names < mostNames
	})
	slices.Sort(l.hashes)
	f.all[dir] = l
}

// growth is what was written behind a walk that has ended, and how fast: to the files that were being written, and in new ones
// beside them. It takes the place of a second walk.
func (f *liveFolders) growth(ctx context.Context, files []walk.LiveFile) (sum amount, rate Rate) {
	add := func(then, now sighting) {
		sum = sum.plus(now.minus(then.amount))
		rate = rate.plus(now.since(then))
	}
	seen := func(f walk.LiveFile) sighting { return sighting{amount{bytes: f.Bytes}, f.Preallocated, f.At} }
	for _, then := range files {
		wait.For(ctx, lookGap-time.Since(then.At), nil)
		if now, ok := then.Again(); ok && now.Bytes >= then.Bytes { // a smaller one may be another file
			add(seen(then), seen(now))
		}
	}
	for dir, then := range f.all {
		if then.whole && wait.For(ctx, lookGap-time.Since(then.at), nil) {
			added, used := then.added(ctx, dir), f.used(dir)
			// A new tree may have old files, by links or renames.
			added = added.atMost(used.minus(then.used).atLeast(amount{}))
			add(sighting{at: then.at}, sighting{amount: added, at: time.Now()})
		}
	}
	return sum, rate
}

// added is the usage of the entries that are new since the listing. Each that has gone is taken to have been as large as a new one.
func (l *listing) added(ctx context.Context, dir string) amount {
	var added amount
	var fresh, all int64
	whole := eachName(dir, func(name string) bool {
		all++
		if _, old := slices.BinarySearch(l.hashes, maphash.String(l.seed, name)); !old {
			bytes, inodes := walk.IfNew(ctx, filepath.Join(dir, name), l.at)
			fresh, added = fresh+1, added.plus(amount{bytes, inodes})
		}
		return ctx.Err() == nil && fresh < mostNames
	})
	more := all - int64(len(l.hashes))
	if !whole || more <= 0 {
		return amount{}
	}
	return amount{added.bytes / fresh * more, added.inodes * more / fresh}
}

// usedAt is [liveFolders.used]; zero if it is unknown.
func usedAt(dir string) amount {
	var s syscall.Statfs_t
	if syscall.Statfs(dir, &s) != nil {
		return amount{}
	}
	return amount{clamp.Int64(s.Blocks-s.Bfree) * s.Frsize, clamp.Int64(s.Files - s.Ffree)}
}

// eachName passes on a folder's names until do returns false, and says whether that were all.
func eachName(dir string, do func(name string) bool) bool {
	f, err := os.OpenFile(dir, os.O_RDONLY|syscall.O_DIRECTORY|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return false
	}
	defer f.Close() //nolint:errcheck // only read
	for {
		names, err := f.Readdirnames(1024)
		if slices.ContainsFunc(names, func(name string) bool { return !do(name) }) {
			return false
		}
		if err != nil {
			return errors.Is(err, io.EOF)
		}
	}
}
