// Package survey finds out on request what could be deleted from a node, for the figures of package fix. It changes
// nothing.
package survey

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment/fix"
	"github.com/cleave-cri/cleave/internal/garbage/prune"
	"github.com/cleave-cri/cleave/internal/lib/wait"
)

const (
	// limit bounds a survey, and patience the wait for it. A later request gets the result of a slower one.
	limit, patience = 5 * time.Minute, 5 * time.Second
	// A result is current for currentFor, or for rest times as long as it took.
	currentFor, rest = time.Minute, 20
	// quick is how long a survey may take to be repeated for each request.
	quick = time.Second
	// For metrics a survey is repeated after gainsEvery, or after currentFor if it has failed or much was deleted; but only
	// after gainsRest times as long as it took.
	gainsEvery, gainsRest = 5 * time.Minute, 100
)

// Cache runs one survey at a time, and keeps the last result.
type Cache struct {
	// Plan is that of a prune without flags.
	Plan func(context.Context) *prune.Plan
	// Keep is the images.keep of that plan.
	Keep []string
	// Places are the node's filesystems, and FilesystemOf asks the kernel for one.
	Places       func() []fsstats.Place
	FilesystemOf func(path string) (fsstats.Filesystem, error)

	// mu guards the fields below.
	mu sync.Mutex
	// running is closed when the survey in progress ends; nil if there is none.
	running chan struct{}
	last    *fix.Prunable
	took    time.Duration
	// before are the filesystems at the time of last.
	before []fsstats.Place
}

// Current is the last result, unless it is old or much has been deleted since. It starts no survey.
func (c *Cache) Current() *fix.Prunable {
	c.mu.Lock()
	last, took, before := c.last, c.took, c.before
	c.mu.Unlock()
	if last == nil || time.Since(last.At) > max(currentFor, rest*took) || c.shrunk(before) {
		return nil
	}
	return last
}

// shrunk says that much has been deleted since the filesystems had some figures.
func (c *Cache) shrunk(before []fsstats.Place) bool {
	return slices.ContainsFunc(c.Places(), func(now fsstats.Place) bool {
		return slices.ContainsFunc(before, func(then fsstats.Place) bool { return shrank(then.Filesystem, now.Filesystem) })
	})
}

// Gains is what a prune without flags frees on each device, by the last survey; nil if that is old or has failed in part.
// It starts the next survey when that is due, and does not wait for it.
func (c *Cache) Gains() map[string]fix.Amount {
	c.mu.Lock()
	last, took, before := cmp.Or(c.last, &fix.Prunable{}), c.took, c.before
	c.mu.Unlock()
	age, failed := time.Since(last.At), len(last.Problems) > 0
	if age > max(currentFor, gainsRest*took) && (age > gainsEvery || failed || c.shrunk(before)) {
		c.Start(context.Background()) //nolint:forbidigo // a collector has no context, and a survey outlasts its request anyway
	}
	if failed || age > 3*max(gainsEvery, gainsRest*took) {
		return nil
	}
	gains := map[string]fix.Amount{}
	for _, p := range before {
		gains[p.Filesystem.Device.String()] = fix.Amount{}
	}
	for _, p := range last.Prunes {
		if len(p.Include) == 0 {
			gains[p.Device] = p.Amount
		}
	}
	return gains
}

// shrank says that a filesystem has gained as much as a line of advice may promise.
func shrank(then, now fsstats.Filesystem) bool {
	had, _ := then.InodesUsed()
	has, _ := now.InodesUsed()
	return then.Device == now.Device && (then.UsedBytes > now.UsedBytes+min(now.CapacityBytes/100, 256<<20) || had > has+1000)
}

// Start begins a survey, unless one is running or a slow one is still current. It outlasts ctx.
func (c *Cache) Start(ctx context.Context) {
	current := c.Current() != nil
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.running == nil && (!current || c.took < quick) {
		c.running = make(chan struct{})
		go c.run(context.WithoutCancel(ctx)) // not waited for: it may hang on a disk
	}
}

// Await waits a few seconds for the survey in progress.
func (c *Cache) Await(ctx context.Context) {
	c.mu.Lock()
	running := c.running
	c.mu.Unlock()
	if running != nil {
		wait.For(ctx, patience, running)
	}
}

func (c *Cache) run(ctx context.Context) {
	began := time.Now()
	found := c.survey(ctx)
	found.At, found.Keep = time.Now(), c.Keep
	places := c.Places()
	c.mu.Lock()
	defer c.mu.Unlock()
	close(c.running)
	c.running, c.last, c.took, c.before = nil, found, min(found.At.Sub(began), currentFor/2), places
}

func (c *Cache) survey(ctx context.Context) (found *fix.Prunable) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	defer func() {
		if fault := recover(); fault != nil { // advice must not take the proxy down
			found = &fix.Prunable{Problems: []string{fmt.Sprint("the survey panicked: ", fault)}}
		}
	}()
	found = sumUp(c.Plan(ctx))
	found.Journals = journals(c.FilesystemOf)
	return found
}
