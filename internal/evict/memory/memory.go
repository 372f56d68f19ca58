// Package memory saves the state that decisions need and that can't be read from the node, for
// restarts and handovers: whose growth it was, which space is still to come free, which pods are
// being evicted, and since when the node is watched.
//
// The file's space is allocated when it is created, so that writing needs none. It is written in
// the background, soon after each change, and at the end before [Store.Close] returns. Only one
// process at a time may have it open, which the caller has to ensure.
package memory

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/internal/lib/statefile"
	"github.com/cleave-cri/cleave/internal/lib/wait"
)

const (
	// FileName is the file's name in the state folder.
	FileName = "decisions.state"
	// version is the version of the file's content.
	version = 1
	// slotBytes holds the evictions of an hour, and the history of some 150 large pods. The
	// file has two such slots.
	slotBytes = 256 << 10
	// saveEvery is how often the file is written without other news, to record that the node is
	// still watched.
	saveEvery = 30 * time.Second
	// saveApart is the shortest time between two writes, each of which waits for a disk that may be
	// busy.
	saveApart = time.Second
)

// Known is the saved state.
type Known struct {
	// Since is the time from which the node is watched, apart from gaps as long as a restart.
	Since time.Time `json:"since"`
	// SavedAt is when it was last watched.
	SavedAt time.Time `json:"savedAt"`
	// Disks are the filesystems of the signals. What is known of a signal holds for that filesystem
	// only.
	Disks map[engine.Signal]string `json:"disks,omitempty"`
	// Carried is the controller's state.
	Carried control.Saved `json:"carried"`
	// Kubelet is set when the last process has given its last answer and has no successor: no call
	// was missed if that kubelet still runs, because it calls no other runtime. It is used once.
	Kubelet *Process `json:"kubelet,omitempty"`
}

// Process identifies a process until the next boot.
type Process struct {
	PID        int    `json:"pid"`
	StartTicks uint64 `json:"startTicks"`
}

// Store saves the state. Its methods may be called from several goroutines.
type Store struct {
	note string
	// news signals that there is something to write.
	news chan struct{}

	// kubelet is the value of Known.Kubelet that was read.
	kubelet *Process

	mu    sync.Mutex
	known Known // guarded by mu; SavedAt is when it was read

	writing sync.Mutex       // held during a write
	file    *statefile.Slots // guarded by writing
}

// Open reads the file in the state folder, or creates and allocates it. An unreadable file is no
// error: the state is empty then, and Note says why.
func Open(stateDir string, now time.Time) (*Store, error) {
	s := &Store{news: make(chan struct{}, 1)}
	var err error
	if s.file, s.note, err = statefile.RestoreSlots(filepath.Join(stateDir, FileName), slotBytes, version, &s.known); err != nil {
		return nil, fmt.Errorf("remember what decisions go by: %w", err)
	}
	if s.note == "" && s.known.SavedAt.After(now) {
		s.note = "it is of a time to come, so the clock was set back"
	}
	if s.note != "" {
		s.known = Known{}
	}
	s.known = s.known.after(now)
	if s.kubelet, s.known.Kubelet = s.known.Kubelet, nil; s.kubelet != nil {
		if err := s.Save(now); err != nil {
			s.kubelet = nil // otherwise it would be used again after a crash
		}
	}
	return s, nil
}

// Kubelet is the kubelet whose calls were all seen until the previous process ended; nil if that is
// not known.
func (s *Store) Kubelet() *Process { return s.kubelet }

// Last records that all calls were seen until the end, with a kubelet that calls no other runtime.
// It is for a folder whose store is closed.
func Last(stateDir string, kubelet Process, now time.Time) error {
	s, err := Open(stateDir, now)
	if err != nil {
		return err
	}
	s.mu.Lock()
	s.known.Kubelet = &kubelet
	s.mu.Unlock()
	return s.Close(now)
}

// after is the state that still holds at a time.
func (k Known) after(now time.Time) Known {
	gap := now.Sub(k.SavedAt)
	if k.Since.IsZero() || k.Since.After(now) {
		gap = math.MaxInt64
	}
	if k.Carried = k.Carried.After(gap); gap > control.LongestGap {
		k.Since, k.Disks = now, nil
	}
	k.SavedAt = now
	return k
}

// Note says why the saved state is lost; empty if it is not.
func (s *Store) Note() string { return s.note }

// Since is the time from which the node is watched.
func (s *Store) Since() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.known.Since
}

// Carried is the state of an earlier process, as far as it is about the present filesystems of the
// signals.
func (s *Store) Carried(disks map[engine.Signal]string) control.Saved {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.known.Carried
	same := func(signal engine.Signal) bool {
		return len(s.known.Disks) == 0 || disks[signal] != "" && disks[signal] == s.known.Disks[signal]
	}
	c.State.History = maps.Clone(c.State.History)
	for signal := range s.known.Disks {
		if !same(signal) { // the new filesystem was not watched before
			s.known.Since, c.State.Growth = s.known.SavedAt, nil
			delete(c.State.History, signal)
		}
	}
	c.State.Freed = slices.DeleteFunc(slices.Clone(c.State.Freed), func(f engine.Freed) bool { return !same(f.Signal) })
	return c
}

// Keep stores the state for the next process. It does not wait for the disk: [Store.Run] writes.
func (s *Store) Keep(c control.Saved, disks map[engine.Signal]string) {
	s.mu.Lock()
	old := s.known.Carried
	s.known.Carried, s.known.Disks = c, disks
	s.mu.Unlock()
	if reflect.DeepEqual(lasting(old), lasting(c)) {
		return // this is written with the next change, or after saveEvery
	}
	wait.Wake(s.news)
}

// lasting is c without the parts that change with each pass.
func lasting(c control.Saved) control.Saved {
	c.State = c.State.WithoutRecent()
	c.State.Trend, c.State.Observed, c.State.ConditionSeen = nil, nil, nil
	return c
}

// Save writes the present state.
func (s *Store) Save(now time.Time) error {
	s.writing.Lock()
	defer s.writing.Unlock()
	s.mu.Lock()
	known := s.known
	s.mu.Unlock()
	known.SavedAt = now
	value, err := json.Marshal(known)
	if state := &known.Carried.State; len(value) > s.file.MaxBytes() { // the oldest samples are enough to tell who has grown
		state.History = maps.Clone(state.History)
		for signal, h := range state.History {
			state.History[signal] = h[:min(len(h), 1)]
		}
		value, err = json.Marshal(known)
	}
	if err == nil {
		err = s.file.Save(value, version)
	}
	if err != nil {
		return fmt.Errorf("remember what decisions go by: %w", err)
	}
	return nil
}

// Run writes changes until ctx ends. failed gets an error, and nil once writing works again.
func (s *Store) Run(ctx context.Context, failed func(error)) {
	for bad := false; wait.For(ctx, saveEvery-saveApart, s.news); wait.For(ctx, saveApart, nil) {
		if err := s.Save(time.Now()); err != nil != bad {
			bad = err != nil
			failed(err)
		}
	}
}

// Close writes the state and closes the file.
func (s *Store) Close(now time.Time) error {
	err := s.Save(now)
	s.writing.Lock()
	defer s.writing.Unlock()
	return cmp.Or(err, s.file.Close())
}
