package loop

import (
	"errors"
	"testing"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
)

func TestCollectionsOfOthersObeyPauseAndObserve(t *testing.T) {
	t.Parallel()
	for name, collect := range map[string]func(*Loop, *world) (record.Step, error){
		"ahead": func(k *Loop, _ *world) (record.Step, error) {
			return k.Ahead(t.Context(), engine.UnusedImages, Want{NeedBytes: 1}, "", func() bool { return true })
		},
	} {
		for _, want := range []error{nil, ErrObserves, ErrPaused} {
			w := &world{available: 50 * gib, images: map[string]int64{"a": gib, "b": gib}}
			p, records := w.parts(), 0
			p.Observe, p.Pause, p.Record = errors.Is(want, ErrObserves), &Pause{}, func(record.Record, bool) { records++ }
			if errors.Is(want, ErrPaused) {
				p.Pause.Set("by a test")
			}
			if _, err := collect(New(p), w); !errors.Is(err, want) || len(w.done()) != records || (records == 1) != (want == nil) {
				t.Errorf("%s: %v, want %v; done %q, %d records", name, err, want, w.done(), records)
			}
		}
	}
}
