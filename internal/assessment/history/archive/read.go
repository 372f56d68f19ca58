package archive

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/assessment/history"
)

// Read returns a period of the history in a state folder. cleave may be writing it meanwhile.
func Read(stateDir string, from, until time.Time) (h History, _ error) {
	path := filepath.Join(stateDir, FileName)
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return h, fmt.Errorf("read the history: %w: `cleave serve` creates it when %d MiB are available there; --state-dir names another folder", err, leastAvailableBytes>>20)
	}
	if err != nil {
		return h, fmt.Errorf("read the history: %w", err)
	}
	defer f.Close() //nolint:errcheck // only read
	if h, err = read(f, from, until); err != nil {
		return h, fmt.Errorf("read the history %s: %w; `cleave serve` replaces such a file when it starts", path, err)
	}
	return h, nil
}

func read(f io.ReaderAt, from, until time.Time) (h History, _ error) {
	if err := checkHeader(f); err != nil {
		return h, err
	}
	within := func(at time.Time) bool { return !at.Before(from) && !at.After(until) }
	var c codec
	for _, r := range sampleRings() {
		err := r.each(f, func(number int64, packed []byte) {
			var samples []history.Sample
			if number < r.number(from) || !c.decode(packed, &samples) {
				return
			}
			for _, s := range samples {
				if s.Step = r.step; within(s.At) {
					h.Samples = append(h.Samples, s)
				}
			}
		})
		if err != nil {
			return History{}, err
		}
	}
	order := func(a, b history.Sample) int { return cmp.Or(a.At.Compare(b.At), cmp.Compare(a.ID, b.ID)) }
	slices.SortStableFunc(h.Samples, order) // of a sample in several rings the finest stays
	h.Samples = slices.CompactFunc(h.Samples, func(a, b history.Sample) bool { return order(a, b) == 0 })
	err := eventRing().each(f, func(_ int64, packed []byte) {
		if e := (explain.Event{}); c.decode(packed, &e) && within(e.At) {
			h.Events = append(h.Events, e)
		}
	})
	slices.SortStableFunc(h.Events, func(a, b explain.Event) int { return a.At.Compare(b.At) })
	return h, err
}
