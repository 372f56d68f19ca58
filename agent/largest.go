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

	"github.com/cleave-cri/cleave/agent/node"
	"github.com/cleave-cri/cleave/agent/node/owners"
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
	// A cached search expires after largestMaxAge, or when the holder's size has changed by the
	// fraction largestGap. It expires after largestMinAge if it found less than half of the
	// holder's bytes: files may have been moved meanwhile.
	largestMaxAge, largestGap = 10 * time.Minute, 0.1
	largestMinAge             = time.Minute
	// entriesPerPercent is how many entries are examined per second with one percent of a core.
	entriesPerPercent = 5_000
	// lastSearchLimit is how long the search in a pod may delay its eviction, lastSearchPerSecond
	// how many entries it examines per second.
	lastSearchLimit, lastSearchPerSecond = 150 * time.Millisecond, 1_000_000
)

// largestCache finds the largest folders and files of those who use most of a short filesystem, one
// holder after the other.
type largestCache struct {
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
	who    node.HolderID
	inodes bool
}

type largestFound struct {
	at time.Time
	// size is what the holder had then.
	size uint64
	list []node.KnownUsage
}

// of returns what was found in a holder; ok says that nothing newer has to be looked for.
func (c *largestCache) of(h node.Holder, inodes bool) (list []node.KnownUsage, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f, there := c.found[largestOf{h.ID(), inodes}]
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

func sizeOf(h node.Holder, inodes bool) uint64 {
	if inodes {
		return h.Inodes
	}
	return h.Bytes
}

// look begins a search in a holder unless one is under way. The channel is closed when it has
// ended.
func (c *largestCache) look(ctx context.Context, h node.Holder, inodes bool, perSecond int, places []du.Place, open du.OpenFunc) <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended != nil || len(places) == 0 {
		return c.ended
	}
	ended := make(chan struct{})
	c.ended = ended
	go func() { // ends with its search, which has a limit
		began := time.Now()
		report, err := c.searcher.Search(ctx, du.Request{Most: largestListed, EntriesPerSecond: perSecond, Limit: largestLimit, ByInodes: inodes}, du.Report{}, places, open)
		c.mu.Lock()
		defer c.mu.Unlock()
		if err == nil {
			if c.found == nil {
				c.found = map[largestOf]largestFound{}
			}
			maps.DeleteFunc(c.found, func(_ largestOf, f largestFound) bool { return began.Sub(f.at) > 2*largestMaxAge })
			c.found[largestOf{h.ID(), inodes}] = largestFound{began, sizeOf(h, inodes), mostOf(report, h.UID != "")}
		}
		c.ended = nil
		close(ended)
	}()
	return ended
}

// mostOf chooses the folders and files that say most: none contains another, and a folder gives way
// to what is in it if that is nearly all. Paths are as a pod sees them, or as the node does.
func mostOf(r du.Report, asInPod bool) []node.KnownUsage {
	var all []node.KnownUsage
	for _, p := range r.Places {
		root := strings.TrimSuffix(p.Path, "/")
		if asInPod {
			root = ""
		}
		for _, h := range slices.Concat(p.Folders, p.Files) {
			all = append(all, node.KnownUsage{Path: root + h.Path, Bytes: positive(h.Bytes), Inodes: positive(h.Inodes)})
		}
	}
	for _, f := range r.Open {
		all = append(all, node.KnownUsage{Path: fmt.Sprintf("%s (deleted, open in %s, process %d)", f.Name, f.Container, f.PID), Bytes: positive(f.Bytes), Inodes: 1})
	}
	size := func(k node.KnownUsage) uint64 {
		if r.ByInodes {
			return k.Inodes
		}
		return k.Bytes
	}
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
			parts = []node.KnownUsage{first}
		}
		out = append(out, parts...)
	}
	slices.SortStableFunc(out, func(a, b node.KnownUsage) int { return cmp.Compare(size(b), size(a)) })
	return out[:min(len(out), largestShown)]
}

// entriesPerSecond is how many files may be examined with measuring's share of a core.
func (in *inspector) entriesPerSecond() int {
	return max(in.cfg.Measure.MaxCorePercent, 1) * entriesPerPercent
}

// lookInto begins a search for the largest folders in a holder.
func (in *inspector) lookInto(ctx context.Context, h node.Holder, inodes bool) <-chan struct{} {
	if h.Name == node.HolderNone {
		return in.largest.look(ctx, h, inodes, in.entriesPerSecond(), in.unowned(h.Device), in.openOnHost(h.Device))
	}
	return in.largest.look(ctx, h, inodes, in.entriesPerSecond(), largestPlaces(h, inodes), nil)
}

// podUsage describes what a pod has on a filesystem; empty if that is unknown. The pod's files are about
// to be deleted, so it searches at once.
func (in *inspector) podUsage(ctx context.Context, holders []node.Holder, uid string, device fsstats.Device, inodes bool) string {
	i := slices.IndexFunc(holders, func(h node.Holder) bool { return h.UID == uid && h.Device == device.String() })
	if i < 0 {
		return ""
	}
	h := holders[i]
	search := du.Request{Most: largestListed, EntriesPerSecond: lastSearchPerSecond, Limit: lastSearchLimit, ByInodes: inodes}
	places := largestPlaces(h, inodes)
	report, err := in.largest.last.Search(ctx, search, du.Report{}, places, nil)
	logs := slices.ContainsFunc(places, func(p du.Place) bool { return p.What == node.ClassLogs })
	h.Largest = mostOf(report, !logs) // logs have a path only on the node
	partial := err != nil || report.Partial
	if earlier, _ := in.largest.of(h, inodes); partial && len(earlier) > 0 {
		h.Largest = earlier
	}
	return view.PodUsage(h, inodes, partial)
}

// largestPlaces are the folders of a pod's largest part.
func largestPlaces(h node.Holder, inodes bool) []du.Place {
	if len(h.Parts) == 0 || h.UID == "" {
		return nil
	}
	part := h.Parts[0]
	if inodes {
		part = slices.MaxFunc(h.Parts, func(a, b node.HeldPart) int { return cmp.Compare(a.Inodes, b.Inodes) })
	}
	return placesOf(h, part)
}

// placesOf are the folders of a part, each without the holder's other folders in it.
func placesOf(h node.Holder, part node.HeldPart) (places []du.Place) {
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
func (in *inspector) unowned(device string) []du.Place {
	state := in.node.State()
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
	for _, e := range state.Ledger {
		if p := e.Part; e.Class != "" && p.Path != "" && !p.Gone && p.Path != root {
			owned = append(owned, p.Path)
		}
	}
	for _, l := range state.Layers {
		if l.Folder != "" {
			owned = append(owned, l.Folder)
		}
	}
	return []du.Place{{What: node.HolderNone, Path: root, Without: outermost(owned)}}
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
func (in *inspector) openOnHost(device string) du.OpenFunc {
	return func(ctx context.Context) (files []du.OpenFile, _ error) {
		inPods := map[int]bool{}
		for _, c := range in.node.State().Workloads.Containers {
			for _, pid := range in.processes(c.ID) {
				inPods[pid] = true
			}
		}
		pids, err := orphan.AllProcesses()
		if err != nil {
			return nil, err
		}
		var holders []orphan.Holder
		for _, pid := range pids {
			if !inPods[pid] {
				holders = append(holders, orphan.Holder{ID: strconv.Itoa(pid), PIDs: []int{pid}})
			}
		}
		report, err := orphan.Find(ctx, holders, orphan.Options{EntriesPerSecond: in.entriesPerSecond()})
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
