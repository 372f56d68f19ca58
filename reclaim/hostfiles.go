package reclaim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/reclaim/hostfiles"
)

const (
	// searchWait is how long after its start a search for files of the host is waited for. It then goes on
	// in the background, for up to searchLimit, and a later plan gets its result.
	searchWait, searchLimit = 500 * time.Millisecond, time.Minute
	// searchRest is how long a result is reused unless files are deleted, as a multiple of the time that
	// the search took.
	searchRest = 10
	// hostStepLimit is how long a step begins further deletions, hostFileWait how long it waits for one.
	hostStepLimit, hostFileWait = 2 * time.Second, 5 * time.Second
	// hostRefusedFor is how long a file whose deletion has failed is left out of plans.
	hostRefusedFor = 10 * time.Minute
)

var (
	errSearching = errors.New("the search for files of the host has not ended yet")
	errRemoving  = errors.New("the deletion of a file of the host has not ended yet")
)

// HostFiles deletes the files of the host that the operator allows. An item is a file's path. Whatever
// touches their folders runs in the background, so that neither a huge one nor a disk that hangs holds up
// the caller.
type HostFiles struct {
	Node     Node
	Patterns []hostfiles.Pattern
	// Folders returns the host's mounts, and the folders in which nothing may be deleted. It asks no
	// filesystem.
	Folders func() (fsstats.MountTable, []fsstats.Spot, error)

	// removing is set during a deletion, also one that is no longer waited for.
	removing atomic.Bool

	mu       sync.Mutex
	searches map[searchKey]*hostSearch // guarded by mu
	// planned are the files of the last plan, by path: a record has no place for their inodes. Guarded by mu.
	planned map[string]hostfiles.File

	// refused are the files whose deletion has failed, by path.
	refused refusals
}

type searchKey struct {
	device fsstats.Device
	inodes bool
}

// hostSearch is one search. The other fields are set when done is closed.
type hostSearch struct {
	began time.Time
	done  chan struct{}

	found   hostfiles.Found
	err     error
	expires time.Time
}

// expired says that the search has ended, and that its result is too old at some time.
func (s *hostSearch) expired(at time.Time) bool {
	select {
	case <-s.done:
		return !at.Before(s.expires)
	default:
		return false
	}
}

func (h *HostFiles) scope(signal engine.Signal) (hostfiles.Scope, error) {
	f, err := h.Node.Filesystem(signal)
	if err != nil {
		return hostfiles.Scope{}, err
	}
	mounts, protected, err := h.Folders()
	return hostfiles.Scope{Patterns: h.Patterns, Device: f.Device, Mounts: mounts, Protected: protected, FilesystemOf: h.Node.FilesystemOf}, err
}

// find returns the files that may be deleted for a signal.
func (h *HostFiles) find(ctx context.Context, signal engine.Signal) (hostfiles.Found, error) {
	scope, err := h.scope(signal)
	if err != nil {
		return hostfiles.Found{}, err
	}
	s := h.search(ctx, scope, signal.Resource() == engine.Inodes)
	select {
	case <-s.done:
	case <-ctx.Done():
	case <-time.After(time.Until(s.began.Add(searchWait))):
	}
	select {
	case <-s.done:
		return s.found, s.err
	default:
		return hostfiles.Found{}, errSearching
	}
}

// search returns the search that is in progress or has just ended, or else begins one.
func (h *HostFiles) search(ctx context.Context, scope hostfiles.Scope, inodes bool) *hostSearch {
	h.mu.Lock()
	defer h.mu.Unlock()
	key := searchKey{scope.Device, inodes}
	if s := h.searches[key]; s != nil && !s.expired(time.Now()) {
		return s
	}
	if h.searches == nil {
		h.searches = map[searchKey]*hostSearch{}
	}
	s := &hostSearch{began: time.Now(), done: make(chan struct{})}
	h.searches[key] = s
	go func() { // not waited for: it may hang on its disk
		defer close(s.done)
		defer recoverTo(&s.err)
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), searchLimit)
		defer cancel()
		s.found = scope.Find(ctx, inodes)
		s.expires = time.Now().Add(min(searchRest*time.Since(s.began), searchLimit))
	}()
	return s
}

// forget drops the results of all searches.
func (h *HostFiles) forget() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for key, s := range h.searches {
		if s.expired(time.Now().Add(searchLimit)) {
			delete(h.searches, key)
		}
	}
}

// recoverTo turns a panic into an error: the caller's own recovery does not reach other goroutines.
func recoverTo(err *error) {
	if p := recover(); p != nil {
		*err = fmt.Errorf("panic: %v; please report it with `cleave dump`", p)
	}
}

// List returns all that may be deleted for a signal, in order, and the problems by pattern. It is for
// display: such a step can't be run.
func (h *HostFiles) List(ctx context.Context, signal engine.Signal) (record.Step, map[string]error, error) {
	found, err := h.find(ctx, signal)
	return hostStep(h.withoutRefused(found.Files)), found.Problems, err
}

func hostStep(files []hostfiles.File) record.Step {
	step := record.Step{Kind: engine.HostFiles}
	for _, f := range files {
		step.Items = append(step.Items, record.Item{ID: f.Path, Rule: "GAP-49", ExpectedBytes: new(f.Bytes())})
	}
	return step
}

// Plan picks the oldest files that meet a target's need, and changes nothing. Only the last plan can be run.
func (h *HostFiles) Plan(ctx context.Context, t control.Target) (record.Step, error) {
	if h.removing.Load() {
		return record.Step{}, errRemoving // what it frees is not known yet
	}
	found, err := h.find(ctx, t.Signal)
	if err != nil {
		return record.Step{}, err
	}
	need, planned, files := h.need(t), map[string]hostfiles.File{}, h.withoutRefused(found.Files)
	for _, f := range files {
		if need <= 0 {
			break
		}
		if planned[f.Path] = f; t.Signal.Resource() == engine.Inodes {
			need--
		} else {
			need -= f.Bytes()
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.planned = planned
	return hostStep(files[:len(planned)]), nil
}

func (h *HostFiles) withoutRefused(files []hostfiles.File) []hostfiles.File {
	return slices.DeleteFunc(slices.Clone(files), func(f hostfiles.File) bool { return h.refused.of(f.Path) != nil })
}

// need is how many bytes or inodes have to come free. These files can't be fetched again, so a target
// without a limit gets only what takes the filesystem a margin above its threshold.
func (h *HostFiles) need(t control.Target) int64 {
	if t.Signal.Resource() == engine.Inodes || t.NeedBytes == garbage.Everything {
		return h.Node.Lacks(t.Signal)
	}
	return t.NeedBytes
}

// Run deletes the files of a step, and leaves the rest to the next plan if that takes long. The returned
// step has the outcome of each; it is valid even with an error.
func (h *HostFiles) Run(ctx context.Context, signal engine.Signal, site Site, step record.Step) (record.Step, error) {
	defer h.forget()
	h.mu.Lock()
	planned := h.planned
	h.mu.Unlock()
	step.Items, site.Holders = slices.Clone(step.Items), nil // nothing has these files open
	began, left := time.Now(), hostStepLimit
	for i := 0; i < len(step.Items) && time.Since(began) < hostStepLimit; i++ {
		if err := ctx.Err(); err != nil {
			return step, fmt.Errorf("reclaim %s: %w", step.Kind, err)
		}
		item := &step.Items[i]
		file, ok := planned[item.ID]
		if !ok {
			return stalePlan(step, i, errors.New("it is not among the candidates"))
		}
		scope, err := h.scope(signal)
		if err != nil {
			return stalePlan(step, i, err)
		}
		remove := func(context.Context) error { return h.remove(scope, file) }
		if worthwhile(*item) {
			err = site.remove(ctx, item, removal{what: "file", delete: remove}, &left)
		} else if err = remove(ctx); err == nil {
			item.ActualBytes = new(file.Bytes()) // too little to tell from others' writes
		}
		if errors.Is(err, hostfiles.ErrChanged) {
			item.ActualBytes = nil // others have freed that
			return stalePlan(step, i, err)
		}
		if err != nil {
			h.refused.add(item.ID, err, hostRefusedFor)
			item.ActualBytes, item.Error = nil, err.Error()
			return step, fmt.Errorf("reclaim %s: %s: %w", step.Kind, item.ID, err)
		}
	}
	if site.Commit != nil && slices.ContainsFunc(step.Items, func(i record.Item) bool { return !worthwhile(i) }) {
		_ = site.Commit(ctx) //nolint:errcheck // then the space is freed later
	}
	return step, nil
}

// remove deletes one file.
func (h *HostFiles) remove(scope hostfiles.Scope, f hostfiles.File) error {
	if h.removing.Swap(true) {
		return errRemoving
	}
	ended := make(chan error, 1)
	go func() { // not waited for if its disk hangs
		var err error
		defer func() {
			h.removing.Store(false)
			ended <- err
		}()
		defer recoverTo(&err)
		err = scope.Remove(f)
	}()
	select {
	case err := <-ended:
		return err
	case <-time.After(hostFileWait):
		return errRemoving
	}
}
