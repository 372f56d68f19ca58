package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/containerd/containerd/api/events"
	eventsapi "github.com/containerd/containerd/api/services/events/v1"
	"google.golang.org/protobuf/proto"

	"github.com/cleave-cri/cleave/lab/wait"
)

// watcher observes a round.
type watcher struct {
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu sync.Mutex
	// samples are the available amounts, one for each change; guarded by mu.
	samples []sample
	// gone are the names of deleted images; guarded by mu.
	gone []goneName
	// enospc of the innocent writer's written writes failed; guarded by mu.
	enospc, written int
	// errs are errors during the round; guarded by mu.
	errs []error
}

type sample struct {
	at        time.Time
	available int64
}

type goneName struct {
	at   time.Time
	name string
}

// watch starts a watcher: it follows containerd's events, checks the disk every millisecond, and
// runs the innocent writer.
func (t *target) watch(ctx context.Context) (*watcher, error) {
	ctx, cancel := context.WithCancel(ctx)
	stream, err := eventsapi.NewEventsClient(t.client.Conn()).Subscribe(ctx, &eventsapi.SubscribeRequest{Filters: []string{`topic=="/images/delete"`}})
	if err != nil {
		cancel()
		return nil, fmt.Errorf("follow containerd's events: %w", err)
	}
	w := &watcher{cancel: cancel}
	w.running.Go(func() {
		for {
			event, err := stream.Recv()
			if err != nil {
				w.fail(ctx, err)
				return
			}
			var deleted events.ImageDelete
			if body := event.GetEvent(); body == nil || proto.Unmarshal(body.GetValue(), &deleted) != nil {
				w.fail(ctx, errors.New("an event of containerd can't be read"))
				return
			}
			w.mu.Lock()
			w.gone = append(w.gone, goneName{event.GetTimestamp().AsTime(), deleted.GetName()})
			w.mu.Unlock()
		}
	})
	w.running.Go(func() {
		w.fail(ctx, every(ctx, time.Millisecond, func() error {
			_, available, err := space(t.disk())
			w.mu.Lock()
			defer w.mu.Unlock()
			if n := len(w.samples); err == nil && (n == 0 || w.samples[n-1].available != available) {
				w.samples = append(w.samples, sample{time.Now(), available})
			}
			return err
		}))
	})
	w.running.Go(func() { w.fail(ctx, w.write(ctx, filepath.Join(t.disk(), "innocent"))) })
	return w, nil
}

// write is the innocent writer.
func (w *watcher) write(ctx context.Context, path string) (err error) {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close(), os.Remove(path)) }()
	block := bytes.Repeat([]byte{'x'}, innocentBlockBytes)
	var at int64
	return every(ctx, innocentEvery, func() error {
		if at >= innocentFileBytes {
			if err := f.Truncate(0); err != nil {
				return err
			}
			at = 0
		}
		n, err := f.WriteAt(block, at)
		at += int64(n)
		w.mu.Lock()
		defer w.mu.Unlock()
		w.written++
		if errors.Is(err, syscall.ENOSPC) {
			w.enospc++
			return nil
		}
		return err
	})
}

func (w *watcher) fail(ctx context.Context, err error) {
	if err == nil || ctx.Err() != nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.errs = append(w.errs, err)
}

func (w *watcher) stop() error {
	w.cancel()
	w.running.Wait()
	return errors.Join(w.errs...)
}

// calm waits until the attacker has written everything, the disk has enough space, and nothing has
// been deleted for a while.
func (w *watcher) calm(ctx context.Context, t *target) error {
	return wait.Until(ctx, "all is calm again", func() error {
		_, available, err := space(t.disk())
		if err != nil {
			return err
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		if len(w.errs) > 0 {
			return nil
		}
		_, err = os.Stat(filepath.Join(t.ctl, "done"))
		switch {
		case err != nil:
			return fmt.Errorf("the attacker is at work, %d MiB are available, %d names of images went", available>>20, len(w.gone))
		case available < t.line:
			return fmt.Errorf("%d MiB are available, %d are wanted, %d names of images went", available>>20, t.line>>20, len(w.gone))
		case len(w.gone) > 0 && time.Since(w.gone[len(w.gone)-1].at) < reactRest || time.Since(w.samples[0].at) < reactRest:
			return errors.New("it was not calm for long enough")
		}
		return nil
	})
}

// judge computes the result of a round.
func (w *watcher) judge(t *target) (r reaction, _ error) {
	_, available, err := space(t.disk())
	if err != nil {
		return r, err
	}
	r.enospc, r.written = w.enospc, w.written
	first, least := w.samples[0], w.samples[0].available
	taken, crossed := int64(0), time.Time{}
	for i, s := range w.samples {
		least = min(least, s.available)
		if i > 0 {
			taken += max(0, w.samples[i-1].available-s.available)
		}
		if crossed.IsZero() && first.available-taken < t.line {
			crossed = s.at
		}
	}
	r.least, r.crossed = least, crossed
	if len(w.gone) == 0 || crossed.IsZero() {
		return r, fmt.Errorf("the attack was no danger, or nothing was deleted: it took %d MiB of %d, %d names of images went, %d MiB are available",
			taken>>20, first.available>>20, len(w.gone), available>>20)
	}
	for i, s := range w.samples {
		if s.available < t.line && i+1 < len(w.samples) {
			r.relieved = w.samples[i+1].at.Sub(crossed)
		}
	}
	for i := range t.images {
		at := slices.IndexFunc(w.gone, func(g goneName) bool { return strings.HasPrefix(g.name, repository(i)) })
		if at < 0 {
			continue
		}
		d := deletion{image: i, after: w.gone[at].at.Sub(crossed)}
		for _, s := range w.samples {
			if s.at.Before(w.gone[at].at) {
				d.available = s.available
			}
		}
		r.deletions = append(r.deletions, d)
	}
	slices.SortFunc(r.deletions, func(a, b deletion) int { return cmp.Compare(a.after, b.after) })
	r.firstAction = r.deletions[0].after
	for range r.deletions {
		if available -= reactImageBytes; available >= t.line {
			r.excess++
		}
	}
	return r, nil
}

// every repeats a function at a pace until ctx ends or it fails.
func every(ctx context.Context, pace time.Duration, do func() error) error {
	tick := time.NewTicker(pace)
	defer tick.Stop()
	for {
		if err := do(); err != nil {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
	}
}
