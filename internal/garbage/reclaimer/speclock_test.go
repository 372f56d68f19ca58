package reclaimer

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/cleave-cri/cleave/proxy/imagelock"
)

// specs are pods that name one image, or that are unknown.
type specs struct {
	image   string
	unknown error
}

var errWanted = errors.New("a pod needs it")

func (s specs) Unknown(context.Context) error { return s.unknown }

func (specs) PullsFail([]string) bool { return false }

func (s specs) Wanted(names []string) error {
	if slices.Contains(names, s.image) {
		return errWanted
	}
	return nil
}

func TestImagesGoBySpecsWithoutTheProxy(t *testing.T) {
	t.Parallel()
	away := errors.New("the API server is away")
	for name, tc := range map[string]struct {
		pods        specs
		justStarted bool
		want        error
	}{
		"no pod names it":       {pods: specs{image: "other"}},
		"a pod names it":        {pods: specs{image: "app"}, want: errWanted},
		"the pods are unknown":  {pods: specs{unknown: away}, want: away},
		"right after the start": {justStarted: true, want: imagelock.ErrBlind},
	} {
		locks := imagelock.New()
		locks.Restore(nil, !tc.justStarted)
		if _, err := (&specLock{ImageLock: locks, demand: tc.pods}).Delete([]string{"app"}); !errors.Is(err, tc.want) {
			t.Errorf("%s: %v, want %v", name, err, tc.want)
		}
	}
}

func TestARemovalDelaysEvictionsUntilItsSpaceIsFree(t *testing.T) {
	t.Parallel()
	removals, collections := uint64(0), 0
	l := specLock{removals: func() uint64 { return removals }, collect: func(context.Context) error { collections++; return nil }}
	before := l.Removing()
	removals += 3
	if got := []bool{before, l.Removing(), l.Removing()}; !slices.Equal(got, []bool{false, true, false}) || collections != 1 {
		t.Errorf("removing: %v, with %d collections", got, collections)
	}
}
