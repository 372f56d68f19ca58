package snapshot

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// shelf is an empty store that counts how often it is read.
type shelf struct {
	mu       sync.Mutex
	readings int
	events   uint64
	err      error
	takes    time.Duration
}

func (s *shelf) Read(ctx context.Context) (*inventory.Contents, error) {
	began := time.Now()
	select {
	case <-time.After(s.takes):
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.readings++
	if s.err != nil {
		return nil, s.err
	}
	return &inventory.Contents{At: began}, nil
}

func (*shelf) Follow(ctx context.Context) error { <-ctx.Done(); return nil }
func (s *shelf) Since(m Mark) bool              { return m == s.Mark() }

func (s *shelf) Mark() Mark {
	s.mu.Lock()
	defer s.mu.Unlock()
	return Mark{s.events}
}

func (s *shelf) count() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.readings
}

func (s *shelf) change() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.events++
}

// A picture is made when something has changed and the caller does not accept the
// last one, and not otherwise.
func TestPictureIsMadeByNeed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &shelf{}
		x := &Cache{reader: s, measurer: NewMeasurer(nil, nil), mu: newLock()}
		yes := func(*inventory.Picture) bool { return true }
		for _, step := range []struct {
			what     string
			happens  func()
			enough   func(*inventory.Picture) bool
			readings int
		}{
			{"the first", nil, yes, 1},
			{"nothing has changed", nil, nil, 1},
			{"changed, and the last one is not good enough", s.change, func(*inventory.Picture) bool { return false }, 2},
			{"changed, and nothing says whether it is", s.change, nil, 3},
			{"changed, and it is", s.change, yes, 3},
			{"changed, it is, and it is too old", func() { time.Sleep(6 * time.Second) }, yes, 4}, //nolint:forbidigo // time is the bubble's
			{"it was forgotten", func() { x.Forget(t.Context()) }, yes, 5},
			{"leases have no events", func() { time.Sleep(2 * time.Minute) }, nil, 6}, //nolint:forbidigo // time is the bubble's
		} {
			if step.happens != nil {
				step.happens()
			}
			if p, err := x.Picture(t.Context(), 5*time.Second, step.enough); p == nil || err != nil || s.readings != step.readings {
				t.Errorf("%s: %d readings, want %d (%v)", step.what, s.readings, step.readings, err)
			}
		}
		s.err = errors.New("containerd is away")
		s.change()
		if p, err := x.Picture(t.Context(), 0, nil); p != nil || !errors.Is(err, s.err) {
			t.Errorf("while it is away: %v, %v", p, err)
		}
		if p, err := x.Picture(t.Context(), time.Hour, yes); p != nil || !errors.Is(err, s.err) {
			t.Errorf("a picture from before it went away is no picture: %v, %v", p, err)
		}
	})
}

// In the background it is kept up to date, for at most 2 % of the time.
func TestRunKeepsItUpToDate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &shelf{takes: 100 * time.Millisecond}
		x := &Cache{reader: s, measurer: NewMeasurer(nil, nil), mu: newLock()}
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- x.Run(ctx) }()
		time.Sleep(30 * time.Second) //nolint:forbidigo // time is the bubble's
		if n := s.count(); n != 1 {
			t.Errorf("%d readings while nothing changed", n)
		}
		readingsIn := func(d, changeEvery time.Duration) int {
			before := s.count()
			for range d / changeEvery {
				s.change()
				time.Sleep(changeEvery) //nolint:forbidigo // time is the bubble's
			}
			return s.count() - before
		}
		if n := readingsIn(2*time.Minute, time.Second); n != 2 {
			t.Errorf("%d readings in two minutes of changes, want one a minute", n)
		}
		if n := readingsIn(4*time.Second, 4*time.Second); n != 1 {
			t.Errorf("%d readings after the last change", n)
		}
		if n := readingsIn(time.Minute, 4*time.Second); n < 7 || n > 12 {
			t.Errorf("%d readings of 0.1 s in a minute of changes with pauses", n)
		}
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

// A plan waits 5 s for a picture, and asks again a second later. Where a reading takes longer, it gets the
// one from the background.
func TestAStoreThatIsReadSlowly(t *testing.T) {
	t.Parallel()
	const patience = 5 * time.Second
	for _, c := range []struct {
		name    string
		takes   time.Duration
		changes bool
		want    bool
	}{
		{"at rest", 20 * time.Second, false, true},
		{"changing all the time", 20 * time.Second, true, true},
		{"outdated when the reading ends", currentFor + time.Second, true, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s := &shelf{takes: c.takes}
				x := &Cache{reader: s, measurer: NewMeasurer(nil, nil), mu: newLock()}
				ctx, cancel := context.WithCancel(t.Context())
				done := make(chan error, 1)
				go func() { done <- x.Run(ctx) }()
				time.Sleep(3 * currentFor) //nolint:forbidigo // time is the bubble's
				asked := time.Now()
				var got *inventory.Picture
				for got == nil && time.Since(asked) < 2*(c.takes+patience) {
					if c.changes {
						s.change()
					}
					waiting, giveUp := context.WithTimeout(ctx, patience)
					got, _ = x.Picture(waiting, patience, func(*inventory.Picture) bool { return true }) //nolint:errcheck // it asks again
					giveUp()
					time.Sleep(time.Second) //nolint:forbidigo // time is the bubble's
				}
				if (got != nil) != c.want {
					t.Errorf("a picture after %s: %t, want %t", time.Since(asked), got != nil, c.want)
				}
				if got != nil && got.At.Before(asked) {
					t.Errorf("the picture is from %s before the first request", asked.Sub(got.At))
				}
				cancel()
				if err := <-done; err != nil {
					t.Error(err)
				}
			})
		})
	}
}
