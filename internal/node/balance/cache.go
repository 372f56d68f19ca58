package balance

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
)

const (
	// limit is how long a measurement may take. It is followed by a pause of rest times its duration.
	limit, rest = 10 * time.Minute, 20
	// Without a request a balance is measured again after maxAge, or after minAge if it no longer adds up.
	minAge, maxAge = 10 * time.Second, 10 * time.Minute
	// forgetAfter is how long the balance of a filesystem is kept.
	forgetAfter = 2 * rest * limit
)

// Demand says why a balance is wanted.
type Demand int

// The demands.
const (
	// Background keeps a balance ready.
	Background Demand = iota
	// Quick is a request for what matters in a verdict.
	Quick
	// Thorough is a request for all figures.
	Thorough
)

// Cache has the last balance of each filesystem. The zero value is ready; several goroutines may use it.
type Cache struct {
	mu   sync.Mutex
	last map[key]*cached // guarded by mu
}

// key changes when a filesystem is grown.
type key struct {
	id            string
	capacityBytes uint64
}

func keyOf(f fsstats.Filesystem) key { return key{f.ID(), f.CapacityBytes} }

type cached struct {
	Balance
	thorough bool
	took     time.Duration
	// ended is closed when the present measurement has ended; nil if there is none.
	ended chan struct{}
}

// Of is the last balance of a filesystem, with its present usage; nil if there is none.
func (c *Cache) Of(f fsstats.Filesystem, u Usage) *Balance {
	c.mu.Lock()
	defer c.mu.Unlock()
	last := c.last[keyOf(f)]
	if last == nil {
		return nil
	}
	b := last.With(u.UsedBytes, u.OwnedBytes)
	b.Partial = b.Partial || last.moved(u, tolerated)
	return &b
}

// moved says whether the usage without an owner has changed by a share of the used space.
func (c *cached) moved(u Usage, share float64) bool {
	return c.exceeds(c.With(u.UsedBytes, u.OwnedBytes).UnexplainedBytes-c.UnexplainedBytes, share)
}

func (c *cached) due(u Usage, demand Demand) bool {
	age := time.Since(c.MeasuredAt)
	rested := age > rest*c.took
	if demand == Background {
		return rested && (age > maxAge || age > minAge && c.moved(u, tolerated))
	}
	return rested || c.moved(u, notable) || demand == Thorough && (c.moved(u, tolerated) || !c.thorough && c.exceeds(c.UnexplainedBytes, tolerated))
}

// Refresh begins to measure a filesystem if that is due, and only then calls disk. The channel is closed when the
// measurement has ended; it is nil if there is none. A filesystem that hangs blocks only its own.
func (c *Cache) Refresh(ctx context.Context, f fsstats.Filesystem, u Usage, demand Demand, disk func() Disk) <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	last := c.last[keyOf(f)]
	if last == nil {
		if c.last == nil {
			c.last = map[key]*cached{}
		}
		maps.DeleteFunc(c.last, func(_ key, old *cached) bool { return old.ended == nil && time.Since(old.MeasuredAt) > forgetAfter })
		last = &cached{Balance: Balance{MeasuredAt: time.Now(), Partial: true}}
		c.last[keyOf(f)] = last
	} else if last.ended != nil || !last.due(u, demand) {
		return last.ended
	}
	last.ended = make(chan struct{})
	go func() { // ends with the limit, unless the disk hangs
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
		defer cancel()
		d := disk()
		d.Thorough = demand == Thorough
		b := measure(ctx, d, func(soFar Balance) {
			c.mu.Lock()
			defer c.mu.Unlock()
			if last.Partial { // or else the last result says more
				last.Balance = soFar
			}
		})
		c.mu.Lock()
		defer c.mu.Unlock()
		close(last.ended)
		*last = cached{Balance: b, thorough: d.Thorough, took: time.Since(b.MeasuredAt)}
	}()
	return last.ended
}
