package archive

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/lib/statefile"
)

const (
	// leastAvailableBytes must be available to create the file: pods and the state of decisions
	// need the last space more.
	leastAvailableBytes = 64 << 20
	// maxTextBytes is how much of an event's text is kept.
	maxTextBytes = 600
	// mostFilesystems is how many filesystems a slot has room for.
	mostFilesystems = 8
)

// Writer adds to a history. It needs no space and does not sync: a power cut loses what the kernel
// has not written back. It is not safe for concurrent use.
type Writer struct {
	file  *os.File
	codec codec
	// events are the keys of the stored events, by slot; next is the next one's number.
	events []explain.EventKey
	next   int64
	last   explain.Event
}

// Open opens the history in a state folder, or creates it. lost says why an existing file was
// replaced.
func Open(stateDir string) (_ *Writer, lost string, err error) {
	path := filepath.Join(stateDir, FileName)
	f, size, err := statefile.Open(path, true)
	if err != nil {
		return nil, "", fmt.Errorf("open the history: %w", err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("open the history %s: %w", path, err), f.Close())
		}
	}()
	wrong := checkHeader(f)
	if wrong == nil && size != SizeBytes {
		wrong = fmt.Errorf("it has %d bytes instead of %d", size, SizeBytes)
	}
	if wrong != nil {
		if size > 0 {
			lost = wrong.Error()
		}
		if err := create(f); err != nil {
			return nil, lost, errors.Join(err, os.Remove(path))
		}
	}
	r := eventRing()
	w := &Writer{file: f, events: make([]explain.EventKey, r.slots)}
	err = r.each(f, func(number int64, packed []byte) {
		if e := (explain.Event{}); w.codec.decode(packed, &e) {
			w.events[number%r.slots], w.next = e.Key(), max(w.next, number+1)
			if (e.What == "evicted" || e.Deleted > 0) && !e.At.Before(w.last.At) {
				w.last = e
			}
		}
	})
	if err != nil {
		return nil, lost, err
	}
	return w, lost, nil
}

// LastAction is the newest deletion or eviction that the file had when it was opened, if any.
func (w *Writer) LastAction() explain.Event { return w.last }

func create(f *os.File) error {
	var space syscall.Statfs_t
	if err := errors.Join(f.Truncate(0), syscall.Fstatfs(int(f.Fd()), &space)); err != nil {
		return err
	}
	if space.Bavail*uint64(space.Bsize) < leastAvailableBytes {
		return fmt.Errorf("%w: the history begins when %d MiB are available", syscall.ENOSPC, leastAvailableBytes>>20)
	}
	if err := statefile.Preallocate(f, SizeBytes); err != nil {
		return err
	}
	_, err := f.WriteAt(header(), 0)
	return err
}

// Add records the filesystems at one moment. A slot keeps the fullest moment of each filesystem in
// its period, so a short peak is still there after a week.
func (w *Writer) Add(samples []history.Sample) error {
	if len(samples) == 0 {
		return nil
	}
	samples = largest(samples[:min(len(samples), mostFilesystems)], history.KeptOwners)
	for _, r := range sampleRings() {
		if err := w.add(r, samples); err != nil {
			return fmt.Errorf("add a sample to %s: %w", w.file.Name(), err)
		}
	}
	return nil
}

func (w *Writer) add(r ring, samples []history.Sample) error {
	number, slot := r.number(samples[0].At), make([]byte, r.slotBytes)
	if _, err := w.file.ReadAt(slot, r.place(number)); err != nil {
		return err
	}
	var kept []history.Sample
	if there, packed := unseal(slot); there != number || !w.codec.decode(packed, &kept) {
		kept = nil
	}
	changed := false
	for _, s := range samples {
		if i := slices.IndexFunc(kept, func(k history.Sample) bool { return k.ID == s.ID }); i < 0 && len(kept) < mostFilesystems {
			kept, changed = append(kept, s), true
		} else if i >= 0 && s.Fuller(kept[i]) {
			kept[i], changed = s, true
		}
	}
	if !changed {
		return nil
	}
	for n := history.KeptOwners; ; n /= 2 { // very long names leave room for fewer owners
		if err := w.codec.write(w.file, r, number, largest(kept, n)); n == 0 || !errors.Is(err, errTooLarge) {
			return err
		}
	}
}

func largest(samples []history.Sample, n int) []history.Sample {
	out := make([]history.Sample, len(samples))
	for i, s := range samples {
		out[i] = s.ByName().Largest(n)
	}
	return out
}

// Note records an event, unless the file has it.
func (w *Writer) Note(e explain.Event) error {
	key, r := e.Key(), eventRing()
	if slices.Contains(w.events, key) {
		return nil
	}
	if len(e.Text) > maxTextBytes {
		e.Text = strings.ToValidUTF8(e.Text[:maxTextBytes], "") + "…"
	}
	if err := w.codec.write(w.file, r, w.next, e); err != nil {
		return fmt.Errorf("add an event to %s: %w", w.file.Name(), err)
	}
	w.events[w.next%r.slots] = key
	w.next++
	return nil
}

// Close lets another process write.
func (w *Writer) Close() error { return w.file.Close() }
