package agent

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/agent/evict"
	"github.com/cleave-cri/cleave/agent/observe"
	"github.com/cleave-cri/cleave/agent/observe/owners"
	"github.com/cleave-cri/cleave/agent/view"
	"github.com/cleave-cri/cleave/agent/view/du"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/orphan"
)

const (
	// largestShown is how many folders and files of a holder are named.
	largestShown = 3
	// largestListed is how many are found, to choose from.
	largestListed = 30
	// largestLimit is how long a search may take.
	largestLimit = 5 * time.Minute
	// largestMaxAge is when folders are looked for again although nothing has changed, largestGap
	// by how much a holder has to change. largestMinAge is when that is if most of the holder's
	// usage was not found: it may have been moving.
	largestMaxAge, largestGap = 10 * time.Minute, 0.1
	largestMinAge             = time.Minute
	// entriesPerPercent is how many entries are examined per second with one percent of a core.
	entriesPerPercent = 5_000
	// lastSearchLimit is how long the search in a pod may delay its eviction, lastSearchPerSecond
	// how many entries it examines per second.
	lastSearchLimit, lastSearchPerSecond = 150 * time.Millisecond, 1_000_000
)

// largestBook finds the largest folders and files of those who use most of a short filesystem, one
// holder after the other.
type largestBook struct {
	searcher du.Searcher
	// last searches in a pod that is about to be evicted, which waits for no other search.
	last du.Searcher

	mu    sync.Mutex
	found map[largestOf]largestFound // guarded by mu
	// ended is closed when the present search has ended; nil if there is none; guarded by mu.
	ended chan struct{}
}

// largestOf is what a search was for.
type largestOf struct {
	who    observe.HolderID
	inodes bool
}

type largestFound struct {
	at time.Time
	// size is what the holder had then.
	size uint64
	list []observe.KnownUsage
}

// of returns what was found in a holder; ok says that nothing newer has to be looked for.
func (b *largestBook) of(h observe.Holder, inodes bool) (list []observe.KnownUsage, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	f, there := b.found[largestOf{h.ID(), inodes}]
	size, change := sizeOf(h, inodes), 0.0
	if there {
		change = float64(max(size, f.size)-min(size, f.size)) / float64(max(f.size, 1))
	}
	age, sum := largestMaxAge, uint64(0)
	for _, k := range f.list {
		sum += k.Bytes
	}
	if !inodes && sum < size/2 {
		age = largestMinAge
	}
	return f.list, there && time.Since(f.at) < age && change < largestGap
}

func sizeOf(h observe.Holder, inodes bool) uint64 {
	if inodes {
		return h.Inodes
	}
	return h.Bytes
}

// look begins a search in a holder unless one is under way. The channel is closed when it has
// ended.
func (b *largestBook) look(ctx context.Context, h observe.Holder, inodes bool, perSecond int, places []du.Place, open du.OpenFunc) <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ended != nil || len(places) == 0 {
		return b.ended
	}
	ended := make(chan struct{})
	b.ended = ended
	go func() { // ends with its search, which has a limit
		began := time.Now()
		report, err := b.searcher.Search(ctx, du.Request{Most: largestListed, EntriesPerSecond: perSecond, Limit: largestLimit, ByInodes: inodes}, du.Report{}, places, open)
		b.mu.Lock()
		defer b.mu.Unlock()
		if err == nil {
			if b.found == nil {
				b.found = map[largestOf]largestFound{}
			}
			maps.DeleteFunc(b.found, func(_ largestOf, f largestFound) bool { return began.Sub(f.at) > 2*largestMaxAge })
			b.found[largestOf{h.ID(), inodes}] = largestFound{began, sizeOf(h, inodes), mostOf(report, h.UID != "")}
		}
		b.ended = nil
		close(ended)
	}()
	return ended
}

// mostOf chooses the folders and files that say most: none contains another, and a folder gives way
// to what is in it if that is nearly all. Paths are as a pod sees them, or as the node does.
func mostOf(r du.Report, asInPod bool) []observe.KnownUsage {
	var all []observe.KnownUsage
	for _, p := range r.Places {
		root := strings.TrimSuffix(p.Path, "/")
		if asInPod {
			root = ""
		}
		for _, h := range slices.Concat(p.Folders, p.Files) {
			all = append(all, observe.KnownUsage{Path: root + h.Path, Bytes: positive(h.Bytes), Inodes: positive(h.Inodes)})
		}
	}
	for _, f := range r.Open {
		all = append(all, observe.KnownUsage{Path: fmt.Sprintf("%s (deleted, open in %s, process %d)", f.Name, f.Container, f.PID), Bytes: positive(f.Bytes), Inodes: 1})
	}
	size := func(k observe.KnownUsage) uint64 {
		if r.ByInodes {
			return k.Inodes
		}
		return k.Bytes
	}
	slices.SortStableFunc(all, func(a, b observe.KnownUsage) int {
		return cmp.Or(cmp.Compare(size(b), size(a)), cmp.Compare(a.Path, b.Path))
	})
	all = slices.CompactFunc(all, func(a, b observe.KnownUsage) bool { return a.Path == b.Path })
	return disjoint(all, size)
}

// disjoint chooses from a list that is sorted by size.
func disjoint(all []observe.KnownUsage, size func(observe.KnownUsage) uint64) (out []observe.KnownUsage) {
	for len(all) > 0 {
		first := all[0]
		var inside, others []observe.KnownUsage
		for _, k := range all[1:] {
			if owners.Within(k.Path, first.Path) {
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
		if sum < size(first)/10*8 {
			parts = []observe.KnownUsage{first}
		}
		out = append(out, parts...)
	}
	slices.SortStableFunc(out, func(a, b observe.KnownUsage) int { return cmp.Compare(size(b), size(a)) })
	return out[:min(len(out), largestShown)]
}

// entriesPerSecond is how many files may be examined with measuring's share of a core.
func (a *agent) entriesPerSecond() int {
	return max(a.cfg.Measure.MaxCorePercent, 1) * entriesPerPercent
}

// lookInto begins a search for the largest folders in a holder.
func (a *agent) lookInto(ctx context.Context, h observe.Holder, inodes bool) <-chan struct{} {
	if h.Name == observe.HolderNone {
		return a.largest.look(ctx, h, inodes, a.entriesPerSecond(), a.unowned(h.Device), a.openOnHost(h.Device))
	}
	return a.largest.look(ctx, h, inodes, a.entriesPerSecond(), largestPlaces(h, inodes), nil)
}

// podUsage is an [evict.PodUsage]. The pod's files are about to be deleted, so it searches at once.
func (a *agent) podUsage(ctx context.Context, uid string, device fsstats.Device, inodes bool) string {
	holders := a.observer.Holders()
	i := slices.IndexFunc(holders, func(h observe.Holder) bool { return h.UID == uid && h.Device == device.String() })
	if i < 0 {
		return ""
	}
	h := holders[i]
	search := du.Request{Most: largestListed, EntriesPerSecond: lastSearchPerSecond, Limit: lastSearchLimit, ByInodes: inodes}
	places := largestPlaces(h, inodes)
	report, err := a.largest.last.Search(ctx, search, du.Report{}, places, nil)
	logs := slices.ContainsFunc(places, func(p du.Place) bool { return p.What == observe.ClassLogs })
	h.Largest = mostOf(report, !logs) // logs have a path only on the node
	partial := err != nil || report.Partial
	if earlier, _ := a.largest.of(h, inodes); partial && len(earlier) > 0 {
		h.Largest = earlier
	}
	return view.PodUsage(h, inodes, partial)
}

// largestPlaces are the folders of a pod's largest part.
func largestPlaces(h observe.Holder, inodes bool) []du.Place {
	if len(h.Parts) == 0 || h.UID == "" {
		return nil
	}
	part := h.Parts[0]
	if inodes {
		part = slices.MaxFunc(h.Parts, func(a, b observe.HeldPart) int { return cmp.Compare(a.Inodes, b.Inodes) })
	}
	return placesOf(h, part)
}

// placesOf are the folders of a part, each without the holder's other folders in it.
func placesOf(h observe.Holder, part observe.HeldPart) (places []du.Place) {
	for _, folder := range part.Folders {
		place := du.Place{What: part.Class, Path: folder}
		for _, p := range h.Parts {
			for _, other := range p.Folders {
				if other != folder && owners.Within(other, folder) {
					place.Without = append(place.Without, other)
				}
			}
		}
		places = append(places, place)
	}
	return places
}

// unowned is a filesystem without the folders that have an owner.
func (a *agent) unowned(device string) []du.Place {
	state := a.observer.State()
	at := slices.IndexFunc(state.Layout.Places, func(p fsstats.Place) bool { return p.Filesystem.Device.String() == device })
	if at < 0 {
		return nil
	}
	root := state.Layout.Places[at].Filesystem.Mountpoint
	var owned []string
	for _, role := range []fsstats.Role{fsstats.ImageFS, fsstats.ContainerFS} { // layers are counted one by one, by their snapshots
		if place, ok := state.Layout.Get(role); ok && !place.Missing && place.Path != root {
			owned = append(owned, place.Path)
		}
	}
	for _, owner := range a.observer.Usage().Owners {
		for _, p := range owner.Parts {
			if owner.Kind != string(owners.Unknown) && p.Path != "" && !p.Gone && p.Path != root {
				owned = append(owned, p.Path)
			}
		}
	}
	for _, l := range state.Layers {
		if l.Folder != "" {
			owned = append(owned, l.Folder)
		}
	}
	return []du.Place{{What: observe.HolderNone, Path: root, Without: outermost(owned)}}
}

// outermost leaves out the folders that are in another one of the list.
func outermost(paths []string) (out []string) {
	slices.Sort(paths)
	for _, p := range paths {
		if len(out) == 0 || !owners.Within(p, out[len(out)-1]) {
			out = append(out, p)
		}
	}
	return out
}

// openOnHost finds the deleted files on a filesystem that processes outside of containers have
// open.
func (a *agent) openOnHost(device string) du.OpenFunc {
	return func(ctx context.Context) (files []du.OpenFile, _ error) {
		inPods := map[int]bool{}
		for _, c := range a.observer.State().Workloads.Containers {
			for _, pid := range a.observer.Processes(c.ID) {
				inPods[pid] = true
			}
		}
		pids, err := evict.Processes()
		if err != nil {
			return nil, err
		}
		var holders []orphan.Holder
		for _, pid := range pids {
			if !inPods[pid] {
				holders = append(holders, orphan.Holder{ID: strconv.Itoa(pid), PIDs: []int{pid}})
			}
		}
		report, err := orphan.Find(ctx, holders, orphan.Options{EntriesPerSecond: a.entriesPerSecond()})
		for _, f := range report.Files {
			if f.Device.String() != device {
				continue
			}
			name, err := os.ReadFile("/proc/" + f.Holder + "/comm")
			if err != nil {
				continue // it has ended
			}
			files = append(files, du.OpenFile{Container: strings.TrimSpace(string(name)), Name: f.Name, PID: f.PID, Bytes: f.Bytes, Device: device})
		}
		return files, err
	}
}

// positive is n, or 0 if it is negative.
func positive(n int64) uint64 { return uint64(max(n, 0)) } //nolint:gosec // not below zero
