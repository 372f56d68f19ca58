// Package largest finds the folders and files that say most about who fills a disk: those of a pod or
// another holder, and those that have no owner.
package largest

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/walk"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/ranking"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/du"
)

const (
	// Shown is how many folders and files of a holder are named.
	Shown = 3
	// SearchEvery is the least time between two searches of the same folders.
	SearchEvery = 10 * time.Second
	// candidates is how many are found, to choose from.
	candidates = node.Ranked
	// Limit is how long a search may take: 20 million files in the background.
	Limit = du.MaxLimit
	// A cached search expires after maxAge, or when the holder's size has changed by the
	// fraction maxChange. It expires after minAge if it found less than half of the
	// holder's bytes: files may have been moved meanwhile.
	maxAge, maxChange = 10 * time.Minute, 0.1
	minAge            = time.Minute
	// restFactor is after how many times its duration a long search expires at the earliest, and so does a quick one of the host's files.
	restFactor = 20
	// entriesPerPercent is how many entries are examined per second with one percent of a core.
	entriesPerPercent = 5_000
	// The search in a pod delays its eviction by at most lastSearchTime, or by lastSearchLimit if it has not
	// counted lastSearchLeast entries by then: on an overloaded node it may not have had a core.
	lastSearchTime, lastSearchLimit, lastSearchLeast = 150 * time.Millisecond, time.Second, 100
)

// Finder searches one holder after the other, and keeps the results. What has no owner is searched beside them: it may be
// most of a large disk.
type Finder struct {
	node        node.Source
	corePercent int
	// Counted is what all searches have counted.
	Counted walk.Progress
	// forPage finds the folders that the page asks for.
	forPage du.Searcher

	mu             sync.Mutex
	found          map[subject]result // guarded by mu
	owned, unowned lane
}

// lane has one search at a time.
type lane struct {
	du.Searcher
	// ended is closed when the present search has ended; nil if there is none; guarded by the Finder's mu.
	ended chan struct{}
}

// New returns a finder. Without workers it searches in the background, with corePercent of a core; with workers a person is
// waiting, and it has no limit. walked is [du.Searcher.Walked].
func New(n node.Source, corePercent, workers int, walked func(string, walk.Order) (walk.Largest, bool)) *Finder {
	c := &Finder{node: n, corePercent: corePercent}
	c.owned.Workers, c.owned.Walked, c.unowned.Workers, c.forPage.Workers = workers, walked, workers, workers
	return c
}

// Pace returns the options for each of several walks that together go as fast as one search.
func (c *Finder) Pace(walks int) walk.Options {
	return walk.Options{EntriesPerSecond: c.entriesPerSecond() / walks, Workers: c.owned.Workers}
}

// subject is what a search was for.
type subject struct {
	who    node.HolderID
	inodes bool
}

type result struct {
	at time.Time
	// size is what the holder had then.
	size uint64
	list []node.KnownUsage
	// parts divide what has no owner, as [knownParts] returns them.
	parts []ranking.Group
	// took is how long the search took.
	took time.Duration
	// total is what a complete search has counted.
	total walk.Result
}

// expired says that it is too old to be shown even until a newer search has ended.
func (r result) expired(now time.Time) bool { return now.Sub(r.at) > 2*max(maxAge, restFactor*r.took) }

// Await waits for the searches that are running.
func (c *Finder) Await(ctx context.Context) {
	c.mu.Lock()
	running := []chan struct{}{c.owned.ended, c.unowned.ended}
	c.mu.Unlock()
	for _, ended := range running {
		if ended != nil {
			wait.On(ctx, ended)
		}
	}
}

// Of returns what was found in a holder; ok says that nothing newer has to be looked for.
func (c *Finder) Of(h node.Holder, inodes bool) (list []node.KnownUsage, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f, there := c.found[subject{h.ID(), inodes}]
	size := sizeOf(h, inodes)
	change := float64(max(size, f.size)-min(size, f.size)) / float64(max(f.size, 1))
	age, sum := maxAge, uint64(0)
	for _, k := range f.list {
		sum += k.Bytes
	}
	if !inodes && sum < size/2 {
		age = minAge
	}
	if h.UID == "" { // the host's files are deleted by hand
		age = min(age, SearchEvery)
	}
	return f.list, there && time.Since(f.at) < max(age, restFactor*f.took) && change < maxChange
}

// PartsOf divides what has no owner among its known parts. searching says that a search has yet to find them.
func (c *Finder) PartsOf(h node.Holder, inodes bool) (parts []ranking.Group, searching bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if f, there := c.found[subject{h.ID(), inodes}]; there && !f.expired(time.Now()) {
		return divided(h, f.parts), false
	}
	return nil, c.unowned.ended != nil
}

// UnownedBytes waits for the running searches, and returns the bytes without an owner on a disk if many files were just counted there.
func (c *Finder) UnownedBytes(ctx context.Context, device string) (_ int64, ok bool) {
	c.Await(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, inodes := range []bool{false, true} {
		f := c.found[subject{node.Holder{Name: node.HolderNone, Device: device}.ID(), inodes}]
		if f.total.Inodes >= node.LargeTree && time.Since(f.at) < 2*f.took+SearchEvery {
			return f.total.Bytes, true
		}
	}
	return 0, false
}

func sizeOf(h node.Holder, inodes bool) uint64 {
	return view.Unit(inodes).Pick(h.Bytes, h.Inodes)
}

// look begins a search in a holder unless one is under way; choose picks from its result. The channel
// is closed when it has ended.
func (c *Finder) look(ctx context.Context, h node.Holder, inodes bool, perSecond int, places []du.Place, choose func(du.Report) result) <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	in := &c.owned
	if h.Name == node.HolderNone {
		in = &c.unowned
	}
	if in.ended != nil || len(places) == 0 {
		return in.ended
	}
	ended := make(chan struct{})
	in.ended = ended
	go func() { // ends with its search, which has a limit
		began := time.Now()
		report, err := in.Search(ctx, du.Request{Most: candidates, EntriesPerSecond: perSecond, Limit: Limit, ByInodes: inodes, Counted: &c.Counted}, du.Report{}, places, nil)
		found := choose(report)
		found.at, found.size, found.took = began, sizeOf(h, inodes), time.Since(began)
		for _, p := range report.Places {
			if !report.Partial {
				found.total.Bytes, found.total.Inodes = found.total.Bytes+p.Bytes, found.total.Inodes+p.Inodes
			}
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		if err == nil {
			if c.found == nil {
				c.found = map[subject]result{}
			}
			maps.DeleteFunc(c.found, func(_ subject, f result) bool { return f.expired(began) })
			c.found[subject{h.ID(), inodes}] = found
		}
		in.ended = nil
		close(ended)
	}()
	return ended
}

// pathsOf lists the folders, files and patterns of a report. rename turns the folder of a place and a path below it
// into the path to show.
func pathsOf(r du.Report, rename func(place du.Found, below string) string) (all []node.KnownUsage) {
	for _, p := range r.Places {
		for _, h := range slices.Concat(p.Folders, p.Files) {
			all = append(all, node.KnownUsage{Path: rename(p, h.Path), Bytes: clamp.Uint64(h.Bytes), Inodes: clamp.Uint64(h.Inodes)})
		}
		for _, h := range p.Patterns {
			all = append(all, node.KnownUsage{Path: rename(p, h.Path), Bytes: clamp.Uint64(h.Bytes), Inodes: clamp.Uint64(h.Inodes), Note: termtext.Count(h.Inodes, "file")})
		}
	}
	return all
}

// Written returns the largest files of a holder that needs no search, because the ledger names them.
func Written(h node.Holder, inodes bool) []node.KnownUsage {
	return printable(largestPart(h, inodes).Largest)
}

// printable returns the files of a writer with their paths escaped, as a search returns them.
func printable(written []node.KnownUsage) []node.KnownUsage {
	out := slices.Clone(written)
	for i := range out {
		out[i].Path = termtext.Name(out[i].Path)
	}
	return out
}

// mostOf chooses the folders and files that say most: none contains another, and a folder gives way
// to what is in it if that is nearly all, or if one thing is most of it.
func mostOf(all []node.KnownUsage, inodes bool) []node.KnownUsage {
	size := func(k node.KnownUsage) uint64 { return view.Unit(inodes).Pick(k.Bytes, k.Inodes) }
	slices.SortStableFunc(all, func(a, b node.KnownUsage) int {
		return cmp.Or(cmp.Compare(size(b), size(a)), cmp.Compare(a.Path, b.Path))
	})
	all = slices.CompactFunc(all, func(a, b node.KnownUsage) bool { return a.Path == b.Path })
	return disjoint(all, size)
}

// disjoint chooses from a list that is sorted by size.
func disjoint(all []node.KnownUsage, size func(node.KnownUsage) uint64) (out []node.KnownUsage) {
	for len(all) > 0 {
		first := all[0]
		var inside, others []node.KnownUsage
		for _, k := range all[1:] {
			if du.Within(k.Path, first.Path) {
				inside = append(inside, k)
			} else {
				others = append(others, k)
			}
		}
		all = others
		var sum uint64
		parts := disjoint(inside, size)
		for _, p := range parts {
			sum += size(p)
		}
		if len(parts) == 0 || sum*10 < size(first)*8 && size(parts[0])*10 < size(first)*6 {
			parts = []node.KnownUsage{first}
		}
		out = append(out, parts...)
	}
	slices.SortStableFunc(out, func(a, b node.KnownUsage) int { return cmp.Compare(size(b), size(a)) })
	return out[:min(len(out), Shown)]
}

// entriesPerSecond is how many files may be examined with measuring's share of a core; 0 is no limit.
func (c *Finder) entriesPerSecond() int {
	if c.owned.Workers > 0 {
		return 0 // a person is waiting
	}
	return max(c.corePercent, 1) * entriesPerPercent
}

// Search begins a search for the largest folders in a holder, unless one is under way. The channel is closed when
// that search has ended; it is nil if there is nothing to search.
func (c *Finder) Search(ctx context.Context, h node.Holder, inodes bool) <-chan struct{} {
	state := c.node.State()
	if h.Name == node.HolderNone {
		return c.look(ctx, h, inodes, c.entriesPerSecond(), Unowned(state, h.Device), func(r du.Report) result {
			return inUnowned(c.node.State(), h.Device, r)
		})
	}
	return c.look(ctx, h, inodes, c.entriesPerSecond(), largestPlaces(h, inodes), func(r du.Report) result { return result{list: mostHeld(state, h, r)} })
}

// mostHeld is mostOf for a holder. Paths are as a pod sees them where it sees them.
func mostHeld(state *node.State, h node.Holder, r du.Report) []node.KnownUsage {
	list := mostOf(pathsOf(r, func(p du.Found, below string) string {
		switch {
		case p.What == node.ClassImageVolumes:
			return state.Host.InContainer(below)
		case h.UID == "", p.What == node.ClassLogs, p.What == node.ClassLocal:
			return p.Path + below
		}
		return below
	}), r.ByInodes)
	for i, k := range list { // containerd's folders are named after containers
		for _, sandbox := range state.Workloads.Sandboxes {
			has := func(c node.Container) bool { return c.SandboxID == sandbox.ID && strings.Contains(k.Path, c.ID) }
			if h.Name == node.HolderRuntime && (strings.Contains(k.Path, sandbox.ID) || slices.ContainsFunc(state.Workloads.Containers, has)) {
				list[i].Note = "for " + sandbox.Namespace + "/" + sandbox.Name
			}
		}
	}
	return list
}

// PodUsage describes what a pod has on a filesystem. The pod's files may be about to be deleted, so it
// searches at once.
func (c *Finder) PodUsage(ctx context.Context, with *du.Searcher, h node.Holder, inodes bool) string {
	search := du.Request{Most: candidates, Limit: lastSearchLimit, ByInodes: inodes, Counted: &walk.Progress{}}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	time.AfterFunc(lastSearchTime, func() {
		if search.Counted.Inodes.Load() >= lastSearchLeast {
			stop()
		}
	})
	report, err := with.Search(ctx, search, du.Report{}, largestPlaces(h, inodes), nil)
	for i := range report.Places {
		report.Places[i].Patterns = nil // a message names the folder, which a volume can replace
	}
	h.Largest = mostHeld(c.node.State(), h, report)
	partial := err != nil || report.Partial
	if earlier, _ := c.Of(h, inodes); partial && len(earlier) > 0 {
		h.Largest = earlier
	}
	return view.PodUsage(h, inodes, partial)
}

// largestPart is the part of a holder that has most.
func largestPart(h node.Holder, inodes bool) (part node.HeldPart) {
	for _, p := range h.Parts {
		if inodes && p.Inodes > part.Inodes || !inodes && p.Bytes > part.Bytes {
			part = p
		}
	}
	return part
}

// largestPlaces are the folders to search for a holder: those of its largest part, unless that says itself
// where most of it is, or is of images.
func largestPlaces(h node.Holder, inodes bool) []du.Place {
	switch part := largestPart(h, inodes); {
	case len(part.Largest) > 0, slices.Contains([]string{node.ClassImages, node.ClassContent, node.ClassUnpacking, node.ClassOther, node.ClassForeign}, part.Class):
		return nil
	default:
		return placesOf(h, part)
	}
}

// placesOf are the folders of a part, each without the holder's other folders in it.
func placesOf(h node.Holder, part node.HeldPart) (places []du.Place) {
	for _, folder := range part.Folders {
		place := du.Place{What: part.Class, Path: folder}
		for _, p := range h.Parts {
			for _, other := range p.Folders {
				if other != folder && fsstats.Within(other, folder) {
					place.Without = append(place.Without, other)
				}
			}
		}
		places = append(places, place)
	}
	return places
}
