// Package live is `cleave view`: it makes the page of internal/view/webpage from the control socket and
// the history, and serves it. It runs in a process of its own, so no browser talks to the proxy's.
package live

import (
	"cmp"
	"context"
	"errors"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/api/ask"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/assessment/history/archive"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/webpage"
)

const (
	// refresh is how often an open page asks. cleave is not asked more often, however many are
	// open.
	refresh = 5 * time.Second
	// planEvery is how often the plan is requested while nothing is deleted: it reads containerd's
	// whole store. planLimit is how long the page waits for it.
	planEvery, planLimit = time.Minute, 2 * time.Second
	// defaultPeriod is how far a page goes back.
	defaultPeriod = 24 * time.Hour
	// searchedOwners is how many owners of each disk a file has folders of, and searchLimit how
	// long all these searches may take.
	searchedOwners, searchLimit = 5, 30 * time.Second
)

// Node is a node that pages are made of.
type Node struct {
	// Brief, unless nil, is told whether the last question for the status was for the verdict alone.
	Brief *atomic.Bool

	peer      api.Peer
	stateDir  string
	searches  searches
	evictions evictionsCache

	// turn is held while cleave is asked, and guards the answers below. Waiting for it can be
	// cancelled.
	turn    chan struct{}
	status  answer[view.Status]
	plan    answer[view.Plan]
	history answer[archive.History]
}

// NewNode returns the node that a peer answers for, with the history in a state folder.
func NewNode(peer api.Peer, stateDir string) *Node {
	return &Node{peer: peer, stateDir: stateDir, turn: make(chan struct{}, 1)}
}

// answer is the last answer to a question.
type answer[T any] struct {
	value T
	err   error
	at    time.Time
	key   any
}

// get asks again if the answer is too old, or was for another key.
func (a *answer[T]) get(maxAge time.Duration, key any, ask func() (T, error)) (T, error) {
	if now := time.Now(); now.Sub(a.at) >= maxAge || key != a.key {
		a.value, a.err = ask()
		a.at, a.key = now, key
	}
	return a.value, a.err
}

// look returns the status with all holders and the plan. It needs the turn.
func (n *Node) look(ctx context.Context) (view.Status, error) {
	ask.Prepare(ctx, n.peer)
	s, err := ask.FetchStatus(ctx, n.peer)
	if err != nil {
		return s, err
	}
	s = ask.Searched(ctx, n.peer, s, view.SearchRequest{})
	if s.Prunable == nil {
		s = ask.Surveyed(ctx, n.peer, s)
	}
	s = ask.WithFixFor(n.peer, s)
	all, err := ask.FetchHolders(ctx, n.peer)
	if err != nil {
		return s, err
	}
	for i, h := range all {
		for _, ranked := range s.Holders {
			if len(h.Largest) == 0 && ranked.ID() == h.ID() {
				all[i].Largest = ranked.Largest
			}
		}
	}
	if s.Holders = all; s.Reclaim == nil {
		return s, nil
	}
	return s.WithPlan(n.plan.get(planEvery, [2]any{s.Reclaim.Counts.Deleted, len(s.Short)}, func() (view.Plan, error) {
		ctx, cancel := context.WithTimeout(ctx, planLimit)
		defer cancel()
		return ask.FetchPlan(ctx, n.peer)
	})), nil
}

// page shows the last period, with past evictions, or with the events of a timeline if one is given. It needs
// cleave or the history, and names the one that is missing.
func (n *Node) page(ctx context.Context, period time.Duration, past pastEvictions, timeline *explain.Timeline) (webpage.Page, error) {
	select {
	case n.turn <- struct{}{}:
		defer func() { <-n.turn }()
	case <-ctx.Done():
		return webpage.Page{}, ctx.Err()
	}
	// Other pages get this answer too, so it does not end with this request.
	s, unanswered := n.status.get(refresh, nil, func() (view.Status, error) { return n.look(context.WithoutCancel(ctx)) })
	now := n.status.at
	from := now.Add(-period)
	h, unread := n.history.get(archive.Step, period, func() (archive.History, error) { return archive.Read(n.stateDir, from, now) })
	if unanswered != nil && unread != nil {
		return webpage.Page{}, errors.Join(unanswered, unread)
	}
	if len(h.Events) >= archive.KeptEvents {
		past.incomplete = cmp.Or(past.incomplete, "the history has only its newest events; `cleave timeline` may have more")
	}
	h.Events = past.addTo(h.Events)
	s.Last = view.Later(s.Last, past.last)
	if timeline != nil {
		h.Events, past.incomplete = timeline.Events, timeline.Note
	}
	var p webpage.Panel
	if unanswered != nil {
		p = webpage.NewPanel(h, begin(h, from, now), now, nil)
		fold(p.Disks, h, nil)
	} else {
		present := s.Samples(now)
		for i := range present {
			present[i].Step = 2 * archive.Step // h may have been read a step ago, which is no gap
			present[i].Owners = slices.DeleteFunc(present[i].Owners, isUnmeasured)
		}
		h.Samples = slices.Concat(h.Samples, present)
		p = Panel(s, now, h, begin(h, from, now), now)
	}
	p.Incomplete = past.incomplete
	if s.Direct != nil && unread != nil {
		unread = errors.New("there is no history: only a running cleave keeps one")
	}
	if missing := cmp.Or(unanswered, unread); missing != nil {
		p.Problems = append(p.Problems, missing.Error())
	}
	name, err := os.Hostname()
	return webpage.Page{Title: name, Panels: []webpage.Panel{p}}, err
}

// begin is the first moment of a period of which something is known.
func begin(h archive.History, from, first time.Time) time.Time {
	if len(h.Samples) > 0 {
		first = h.Samples[0].At
	}
	for _, e := range h.Events {
		if e.Marked() && e.At.After(from) && e.At.Before(first) {
			first = e.At
		}
	}
	return first
}

// Report is the page for a file: a period, or all of the history for 0, with the folders of the
// largest owners, and the events of a timeline if one is given.
func (n *Node) Report(ctx context.Context, period time.Duration, t *explain.Timeline) (webpage.Page, error) {
	period = cmp.Or(max(period, 0), archive.Kept)
	var past pastEvictions
	if t == nil {
		past = n.evictions.get(ctx, period, searchLimit, n.readEvictions)
	}
	page, err := n.page(ctx, period, past, t)
	if err != nil {
		return page, err
	}
	p := &page.Panels[0]
	ctx, cancel := context.WithTimeout(ctx, searchLimit)
	defer cancel()
	for _, d := range p.Disks {
		search := func(t *webpage.Tile, holder, part string) {
			if !t.Folders {
				return
			}
			inodes := history.Amount{Bytes: t.Bytes, Inodes: t.Inodes}.MostlyInodes(d.Capacity)
			if found, err := n.folders(ctx, view.FoldersRequest{Device: d.Device, Holder: holder, Part: part, ByInodes: inodes}); err != nil {
				p.Problems = append(p.Problems, "folders of "+holder+" are missing: "+err.Error())
			} else {
				found.Name = t.Name
				*t = found
			}
		}
		for i, owner := range d.Tiles[:min(len(d.Tiles), searchedOwners)] {
			if search(&d.Tiles[i], owner.Name, ""); len(owner.Tiles) > 0 {
				search(&owner.Tiles[0], owner.Name, owner.Tiles[0].Name)
			}
		}
	}
	return page, nil
}
