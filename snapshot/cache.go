package snapshot

import (
	"context"
	"time"

	"github.com/cleave-cri/cleave/snapshot/inventory"
)

const (
	// renewEvery is how often the picture is checked for being outdated.
	renewEvery = time.Second
	// settledAfter is how long the store has to stay the same for a new picture.
	settledAfter = 2 * time.Second
	// renewRest is the pause between two pictures in the background, as a
	// multiple of what the last one took: 2 % of a core at most.
	renewRest = 50
	// renewMost is the longest such pause while there is no picture: nothing can
	// be planned without one, and a reading may take longer than a plan can wait.
	renewMost = 10 * time.Second
	// currentFor is how long a picture counts as current if no event reported a
	// change: leases, downloads and views have none (CTD-92).
	currentFor = time.Minute
)

// contentsReader is a [Reader].
type contentsReader interface {
	Read(ctx context.Context) (*inventory.Contents, error)
	Follow(ctx context.Context) error
	Mark() Mark
	Since(m Mark) bool
}

// Cache keeps a recent picture of containerd's store, so that a plan need not wait
// for one.
type Cache struct {
	// Renewed, if it is set before [Cache.Run], gets each picture made in the background.
	Renewed func(*inventory.Picture)

	reader   contentsReader
	measurer *Measurer

	// mu is held while a picture is made or the last one is used.
	mu lock
	// last is the last picture, guarded by mu; nil before the first and after
	// Forget.
	last *inventory.Picture
	mark Mark
	// made is when the last picture was ready; guarded by mu.
	made time.Time
}

// NewCache returns a Cache of what r reads. It has no picture yet.
func NewCache(r *Reader, deviceOf DeviceOf) *Cache {
	return &Cache{reader: r, measurer: NewMeasurer(r.conn, deviceOf), mu: newLock()}
}

// Run follows containerd's events and keeps the picture up to date until ctx ends.
// Without it each picture is made on request. While the store keeps changing, a picture
// is outdated at once: then it makes one each currentFor, so that the next has little to read.
func (c *Cache) Run(ctx context.Context) error {
	following := make(chan error, 1)
	go func() { following <- c.reader.Follow(ctx) }()
	var (
		mark Mark
		// ended is when the last reading in the background ended, and rest the pause that it has earned.
		ended time.Time
		rest  time.Duration
	)
	for changed := time.Now(); ctx.Err() == nil; {
		if !c.reader.Since(mark) {
			mark, changed = c.reader.Mark(), time.Now()
		}
		var renewed *inventory.Picture
		if c.mu.take(ctx) == nil {
			now := time.Now()
			if c.last == nil {
				rest = min(rest, renewMost)
			}
			settled := now.Sub(changed) >= settledAfter
			outdated := c.expiredLocked(now) || settled && !c.currentLocked(now)
			if outdated && now.Sub(ended) >= rest {
				_ = c.renewLocked(ctx) //nolint:errcheck // a caller that needs one tries again, and gets the error
				ended, renewed = time.Now(), c.last
				rest = renewRest * ended.Sub(now)
			}
			c.mu.give()
		}
		if renewed != nil && c.Renewed != nil {
			c.Renewed(renewed)
		}
		select {
		case <-time.After(time.Until(time.Now().Truncate(renewEvery).Add(renewEvery))): // with the process's other timers
		case <-ctx.Done():
		}
	}
	return <-following
}

func (c *Cache) expiredLocked(now time.Time) bool {
	return c.last == nil || now.Sub(c.last.At) >= currentFor
}

func (c *Cache) currentLocked(now time.Time) bool {
	return !c.expiredLocked(now) && c.reader.Since(c.mark)
}

// recentLocked says whether the last picture is at most maxAge old. Until the picture expires, the time that
// it took to make does not count: a new one would take as long.
func (c *Cache) recentLocked(now time.Time, maxAge time.Duration) bool {
	if c.last == nil {
		return false
	}
	if c.expiredLocked(now) {
		return now.Sub(c.last.At) <= maxAge
	}
	return now.Sub(c.made) <= maxAge
}

// renewLocked makes a new picture.
func (c *Cache) renewLocked(ctx context.Context) error {
	mark := c.reader.Mark()
	c.last = nil
	p, err := c.measurer.picture(ctx, c.reader.Read)
	if err != nil {
		return err
	}
	c.last, c.mark, c.made = p, mark, time.Now()
	return nil
}

// Picture returns the content of the store. The last picture is returned if no
// event has reported a change since, or if it is at most maxAge old and enough
// accepts it; otherwise a new one is made. enough must not change the picture; nil
// accepts none.
func (c *Cache) Picture(ctx context.Context, maxAge time.Duration, enough func(*inventory.Picture) bool) (*inventory.Picture, error) {
	if err := c.mu.take(ctx); err != nil {
		return nil, err
	}
	defer c.mu.give()
	now := time.Now()
	if c.currentLocked(now) {
		return c.last, nil
	}
	if enough != nil && c.recentLocked(now, maxAge) && enough(c.last) {
		return c.last, nil
	}
	if err := c.renewLocked(ctx); err != nil {
		return nil, err
	}
	return c.last, nil
}

// Forget discards the last picture, after something turned out to differ from it.
func (c *Cache) Forget(ctx context.Context) {
	if c.mu.take(ctx) == nil {
		c.last = nil
		c.mu.give()
	}
}
