// Package reclaim deletes what the engine has picked: dead containers and sandboxes, unused images,
// logs of deleted pods and rotated logs. It may skip items. A [Reclaimer] plans for a target, and
// runs a plan. A plan is a value, a step of engine/record: the candidates and the picked items. It is
// carried out item by item:
//
//   - Just before deleting an item it checks the item again. Any difference from
//     the plan makes it stale, and ends the step (ErrStalePlan): a new plan is
//     needed.
//   - So does a missing fact. Nothing is deleted merely because no
//     reason against it is known.
//   - After each deletion it waits for the space, for some seconds in total, and
//     records how much was freed. A shortfall is explained if possible.
//
// Leftovers, which are termination messages and orphans, are found here and not by the engine; their
// items count blocks instead of waiting for them. Files of the host are found here, too.
//
// For a person who asks, [Reclaimer.Survey] lists all [Garbage] at once, whatever the kubelet's thresholds and ages.
// Each item has the same second look.
//
// Only cleave itself may import it.
//
// # Adding a kind of garbage
//
// engine.GarbageKinds is the one list, in the order of deletion. `git grep -E 'CoreDumps|core-dumps'` shows all places:
//
//   - engine/kinds.go gets its row, among those with the same loss.
//   - garbage.go declares the kind and calls its finder in Survey, before the check of Files.Down if it needs no containerd.
//     Each item's remove checks again before it deletes.
//   - internal/garbage/prune/kinds.go names it and its loss, and says whether it goes by default.
//   - internal/view/fixholders.go says if it is part of a holder's data, and docs/prune.md lists it.
//
// If reclaim is to delete it unasked, it needs a step. Follow `git grep OldLogs '*.go'`, and raise the engine's version, since
// decisions change.
package reclaim

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cleave-cri/cleave/engine/record"
)

const (
	// patience is how long one step waits in total for space to be freed: filesystems and runtimes
	// free it in the background.
	patience = 5 * time.Second
	// pollFirst and pollLast are the first and the longest pause between two checks of the
	// filesystem.
	pollFirst = time.Millisecond
	pollLast  = 100 * time.Millisecond
	// runGCAfter is the pause from which hurry is called even if most of the space has been freed.
	runGCAfter = 16 * time.Millisecond
	// commitEvery is how often a filesystem is asked to commit while space is missing.
	commitEvery = 250 * time.Millisecond
	// watchEvery is how often the filesystem is checked during a deletion.
	watchEvery = 20 * time.Millisecond
	// othersWait is how long the wait continues without further progress while others write.
	othersWait = 50 * time.Millisecond
	// lateWait is the same for space that a runtime frees after its answer, until half of it has
	// been freed, and if it is large enough: small amounts can't be distinguished from others'
	// writes.
	lateWait = time.Second
	// nearBytes is by how much the freed space may fall short of the expected without an
	// explanation, or a hundredth of it if that is more: filesystems keep some blocks for
	// themselves.
	nearBytes = 1 << 20

	// askTimeout bounds a query, deleteTimeout a deletion: a layer of 200 000 files takes 5 s
	// (CTD-84), on a busy disk a multiple of that.
	askTimeout    = 15 * time.Second
	deleteTimeout = 3 * time.Minute
	// explainTimeout bounds the search for what holds the space that was not freed.
	explainTimeout = 10 * time.Second
)

// ErrStalePlan says that something differs from the plan, or could not be checked. The following
// items were not tried.
var ErrStalePlan = errors.New("the plan is outdated")

// errEnough ends a step whose remaining items are only for a filesystem that is short.
var errEnough = errors.New("enough was freed")

// errSkip leaves an item out, and lets its step go on.
var errSkip = errors.New("the item is skipped")

// Space is the filesystem on which a step frees space. It is safe for concurrent use.
type Space interface {
	// AvailableBytes asks the kernel (statfs(2), f_bavail).
	AvailableBytes(ctx context.Context) (int64, error)
}

// Holders finds out what holds space.
type Holders interface {
	// Holders says in a few words what holds the space that was not freed when an item was deleted;
	// empty if unknown.
	Holders(ctx context.Context, kind string, item record.Item, missingBytes int64) string
}

// Site is the filesystem on which a step is carried out. Space is required.
type Site struct {
	Space   Space
	Holders Holders
	// Commit makes deleted space available on a filesystem that would do so only later.
	Commit func(ctx context.Context) error
	// Short says whether the filesystem is short, or about to be; nil for a routine step.
	Short func() bool
}

// removal is an item that was checked and may be deleted.
type removal struct {
	// what is its type for messages and for Holders: "image", "container".
	what string
	// delete deletes the item. It is required.
	delete func(ctx context.Context) error
	// runGC, if set, starts the runtime's garbage collection, once, if the space is not free yet.
	runGC func(ctx context.Context) error
	// late says that the space is freed after delete has returned (CTD-31), and that this can't be
	// hurried.
	late bool
	// release is called at the end; may be nil.
	release func()
}

// examine checks an item just before its deletion. Its error makes the plan stale.
type examine func(ctx context.Context, item record.Item) (removal, error)

func stalePlan(step record.Step, i int, err error) (record.Step, error) {
	step.Items[i].Error = err.Error()
	return step, fmt.Errorf("reclaim %s: %w: %s: %w", step.Kind, ErrStalePlan, step.Items[i].ID, err)
}

// run carries out a step and returns it with the outcome of each item. It ends early when the
// step's need is met.
func (s Site) run(ctx context.Context, step record.Step, look examine) (record.Step, error) {
	step.Items = append([]record.Item(nil), step.Items...)
	left := patience
	need, limited := step.Need()
	var gained int64
	for i := range step.Items {
		if limited && gained >= need {
			break
		}
		item := &step.Items[i]
		if err := ctx.Err(); err != nil {
			return step, fmt.Errorf("reclaim %s: %w", step.Kind, err)
		}
		r, err := look(ctx, *item)
		if errors.Is(err, errEnough) {
			break
		}
		if errors.Is(err, errSkip) {
			continue
		}
		if err != nil {
			return stalePlan(step, i, err)
		}
		err = s.remove(ctx, item, r, &left)
		if r.release != nil {
			r.release()
		}
		if errors.Is(err, errSkip) {
			item.ActualBytes = nil
			continue
		}
		if item.ActualBytes != nil {
			gained += *item.ActualBytes
		}
		if err != nil {
			item.Error = err.Error()
			return step, fmt.Errorf("reclaim %s: %s: %w", step.Kind, item.ID, err)
		}
	}
	return step, nil
}

// remove deletes one item and measures the freed space.
func (s Site) remove(ctx context.Context, item *record.Item, r removal, left *time.Duration) error {
	before, err := s.Space.AvailableBytes(ctx)
	if err != nil {
		// Without this figure the freed space would be unknown.
		return fmt.Errorf("%w: read the free space: %w", ErrStalePlan, err)
	}
	deleting, cancel := context.WithTimeout(ctx, deleteTimeout)
	defer cancel()
	came := &rise{low: before}
	if err := s.watched(deleting, came, r.delete); err != nil {
		// The item may be deleted all the same.
		if after, measureErr := s.Space.AvailableBytes(context.WithoutCancel(ctx)); measureErr == nil {
			came.see(after)
		}
		if came.most > 0 {
			item.ActualBytes = &came.most
		}
		return err
	}
	gain, others, err := s.settle(ctx, before, came, item.ExpectedBytes, r, left)
	if err != nil {
		item.Note = fmt.Sprintf("the freed space is unknown: %v", err)
		return nil
	}
	item.ActualBytes, item.OthersWrote = &gain, others
	if item.ExpectedBytes == nil {
		return nil
	}
	missing := *item.ExpectedBytes - gain
	if missing <= near(*item.ExpectedBytes) {
		return nil
	}
	item.Note = fmt.Sprintf("%d bytes were not freed", missing)
	if others {
		// The holders' share can't be distinguished from what others wrote.
		item.Note += ": other writers used space meanwhile"
		return nil
	}
	if s.Holders != nil {
		asking, cancel := context.WithTimeout(ctx, explainTimeout)
		defer cancel()
		if who := s.Holders.Holders(asking, r.what, *item, missing); who != "" {
			item.Note += ": " + who
		}
	}
	return nil
}

func near(expectedBytes int64) int64 { return max(nearBytes, expectedBytes/100) }

// rise is the largest increase of the available space, from an earlier minimum: the freed space,
// even while others write all the time.
type rise struct{ low, most int64 }

// see adds a figure and says whether more has been freed.
func (r *rise) see(available int64) bool {
	r.low = min(r.low, available)
	if available-r.low <= r.most {
		return false
	}
	r.most = available - r.low
	return true
}

// watched runs a function that may take long, such as a deletion on a busy disk, and checks the
// filesystem meanwhile.
func (s Site) watched(ctx context.Context, came *rise, do func(context.Context) error) error {
	ended, looked := make(chan struct{}), make(chan struct{})
	go func() { // ends after do
		defer close(looked)
		tick := time.NewTicker(watchEvery)
		defer tick.Stop()
		for {
			select {
			case <-ended:
				return
			case <-tick.C:
			}
			if available, err := s.Space.AvailableBytes(ctx); err == nil {
				came.see(available)
			}
		}
	}()
	err := do(ctx)
	close(ended)
	<-looked
	return err
}

// settle waits until the expected space has been freed, as long as there is time left, and returns
// the largest increase. While others write the full amount may never show, and the disk may fill up
// meanwhile: then it waits only as long as there is progress, or a start of it. others says that
// they wrote.
func (s Site) settle(ctx context.Context, before int64, came *rise, expected *int64, r removal, left *time.Duration) (gain int64, others bool, _ error) {
	pause, runGC := pollFirst, r.runGC
	last, first := int64(0), true
	rose, committed := time.Now(), time.Time{}
	for {
		if s.Commit != nil && expected != nil && *expected-came.most > near(*expected) && time.Since(committed) >= commitEvery {
			began := time.Now()
			_ = s.watched(ctx, came, s.Commit) //nolint:errcheck // then the space is freed later
			committed = time.Now()
			*left -= committed.Sub(began)
		}
		available, err := s.Space.AvailableBytes(ctx)
		if err != nil {
			return 0, others, err
		}
		now := available - before
		if came.see(available) {
			rose = time.Now()
		}
		gain = came.most
		others = others || gain-now > nearBytes
		if expected == nil || gain >= *expected || !first && now == last && gain >= *expected-near(*expected) || *left <= 0 {
			return gain, others, nil
		}
		// If half of the space has been freed, the rest is under way: then hurry is delayed. While
		// others write it is not called at all: the freed amount is uncertain, hurry takes seconds
		// on such a busy disk, and the next deletion has the same effect.
		most := gain >= *expected/2
		if runGC != nil && !others && (!most || pause > runGCAfter) {
			if err := runGC(ctx); err != nil {
				return gain, others, nil // then the space is freed later
			}
			runGC, last, first, committed = nil, now, false, time.Time{}
			continue
		}
		atMost := othersWait
		if r.late && !most && *expected > near(*expected) {
			atMost = lateWait
		}
		if others && time.Since(rose) >= atMost {
			return gain, others, nil
		}
		last, first = now, false
		wait := min(pause, *left)
		pause = min(2*pause, pollLast)
		*left -= wait
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return gain, others, nil
		}
	}
}
