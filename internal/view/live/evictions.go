package live

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/api/ask"
	"github.com/cleave-cri/cleave/internal/assessment/episode"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/view"
)

const (
	// Past evictions are read again after evictionsEvery, or after evictionsRest times as long as reading them took.
	evictionsEvery, evictionsRest = 30 * time.Second, 20
	// evictionsLimit is how long reading them may take, and evictionsWait how long a live page waits for the first result.
	evictionsLimit, evictionsWait = 2 * time.Minute, 2 * time.Second
)

// pastEvictions are the kubelet's evictions as `cleave timeline` finds them, in the pods' status and in the journal. The history
// has only those that a running cleave has seen.
type pastEvictions struct {
	events []explain.Event
	last   *view.LastAction
	// incomplete says why some may be missing; empty if none is.
	incomplete string
}

// readEvictions reads the evictions from a time on.
func (n *Node) readEvictions(ctx context.Context, since time.Time) pastEvictions {
	facts, err := ask.FetchEvictions(ctx, n.peer, n.stateDir, view.EvictionsRequest{Since: since})
	if err != nil {
		return pastEvictions{incomplete: err.Error()}
	}
	past := view.Past{}.WithEpisodes(facts)
	return pastEvictions{events: past.Events, last: view.LastEpisode(facts), incomplete: past.Problem}
}

// addTo returns the events of a history with the evictions that it lacks, the oldest first.
func (p pastEvictions) addTo(events []explain.Event) []explain.Event {
	all := slices.Clone(events)
	for _, e := range p.events {
		if e.What == "evicted" && !slices.ContainsFunc(events, func(other explain.Event) bool { return sameEviction(e, other) }) {
			all = append(all, e)
		}
	}
	slices.SortStableFunc(all, func(a, b explain.Event) int { return a.At.Compare(b.At) })
	return all
}

// sameEviction reports whether two events are one eviction. The journal may not have the pod's UID.
func sameEviction(a, b explain.Event) bool {
	if a.What != b.What {
		return false
	}
	if a.UID != "" && b.UID != "" {
		return a.UID == b.UID
	}
	return a.Pod == b.Pod && a.At.Sub(b.At).Abs() < episode.Pause
}

// evictionsCache reads past evictions in the background, since the journal of a week may take minutes.
type evictionsCache struct {
	mu sync.Mutex
	// found is the last result, which covers period; it is read again from due on. All are guarded by mu.
	found  pastEvictions
	period time.Duration
	due    time.Time
	// reading is closed when the present read has ended, and is nil without one; guarded by mu.
	reading chan struct{}
}

// get returns the evictions of the last period. If no read has covered that yet, it waits for one, up to patience.
func (c *evictionsCache) get(ctx context.Context, period, patience time.Duration, read func(context.Context, time.Time) pastEvictions) pastEvictions {
	c.mu.Lock()
	if c.reading == nil && time.Since(c.due) > evictionsEvery { // no page was open meanwhile
		c.period = 0
	}
	covered := c.period >= period
	if c.reading == nil && (!covered || time.Now().After(c.due)) {
		c.reading = make(chan struct{})
		go c.refresh(context.WithoutCancel(ctx), max(period, c.period), read) // ends within evictionsLimit
	}
	reading := c.reading
	c.mu.Unlock()
	if !covered {
		wait.For(ctx, patience, reading)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	found := c.found
	if c.period < period {
		found.incomplete = "the pods' status and the kubelet's journal are still being read"
	}
	return found
}

func (c *evictionsCache) refresh(ctx context.Context, period time.Duration, read func(context.Context, time.Time) pastEvictions) {
	ctx, cancel := context.WithTimeout(ctx, evictionsLimit)
	defer cancel()
	began := time.Now()
	found := read(ctx, began.Add(-period))
	c.mu.Lock()
	defer c.mu.Unlock()
	c.found, c.period = found, period
	c.due = time.Now().Add(max(evictionsEvery, evictionsRest*time.Since(began)))
	close(c.reading)
	c.reading = nil
}
