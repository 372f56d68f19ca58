// Package du finds the largest folders and files of a pod or of a folder: within a budget, and with
// an answer in time even if a filesystem hangs.
package du

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/walk"
	"github.com/cleave-cri/cleave/internal/assessment/known"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// Defaults and upper limits of a request.
const (
	DefaultMost, maxMost                         = 10, 100
	DefaultEntriesPerSecond, maxEntriesPerSecond = 50_000, 1_000_000
	DefaultLimit, MaxLimit                       = 30 * time.Second, time.Hour
)

// hangGrace is how long a walk may take to notice its timeout. If it takes longer, it hangs in the
// kernel.
const hangGrace = time.Second

// ErrBusy says that another search is in progress; there is one at a time.
var ErrBusy = errors.New("another search of a pod is under way")

// Request is a search request.
type Request struct {
	// Pod is the pod's name or UID, Namespace its namespace: empty for any, if there is one pod of
	// that name only.
	Pod       string `json:"pod"`
	Namespace string `json:"namespace,omitempty"`
	// Container restricts the search to one container: empty for all of them and the pod's volumes.
	Container string `json:"container,omitempty"`
	// Most is how many folders and how many files are listed for each place: 1 to 100; 0 means 10.
	Most int `json:"most,omitempty"`
	// EntriesPerSecond is how many entries are examined per second: 1 to 1 000 000; 0 means 50 000.
	// One costs some µs of a core, and an access to the disk where its inode is not cached.
	EntriesPerSecond int `json:"entriesPerSecond,omitempty"`
	// Limit is how long the search may take, in nanoseconds: up to 1 h; 0 means 30 s. What was
	// found until then is the answer.
	Limit time.Duration `json:"limit,omitempty"`
	// ByInodes ranks by inodes, not by bytes.
	ByInodes bool `json:"byInodes,omitempty"`
	// Counted, unless nil, is updated during the search.
	Counted *walk.Progress `json:"-"`
}

// Settled returns the request with defaults filled in; an error says what is out of range.
func (r Request) Settled() (Request, error) {
	if r.Pod == "" {
		return r, errors.New("name a pod")
	}
	err := r.settleLimits()
	return r, err
}

func (r *Request) settleLimits() error {
	return errors.Join(
		settle("folders and files to list", &r.Most, DefaultMost, maxMost),
		settle("entries in a second", &r.EntriesPerSecond, DefaultEntriesPerSecond, maxEntriesPerSecond),
		settle("time", &r.Limit, DefaultLimit, MaxLimit),
	)
}

func settle[T int | time.Duration](what string, value *T, otherwise, most T) error {
	*value = cmp.Or(*value, otherwise)
	if *value < 0 || *value > most {
		return fmt.Errorf("%s: %v is not above 0 and at most %v", what, *value, most)
	}
	return nil
}

// Place is a folder of a pod.
type Place struct {
	// What describes it, such as "writable layer" or "volume cache".
	What string
	// Container is its container; empty if it belongs to the pod.
	Container string
	Path      string
	// Without are subfolders that are places of their own.
	Without []string
	// OnHost is the host's own path to it. With that, the search adds up [Found.Known].
	OnHost string
}

// Report is the result of a search. File names are as [termtext.Name] writes them.
type Report struct {
	Namespace string `json:"namespace,omitempty"`
	Pod       string `json:"pod,omitempty"`
	UID       string `json:"uid"`
	Container string `json:"container,omitempty"`
	// Started and Finished are the times of the search.
	Started  time.Time `json:"started"`
	Finished time.Time `json:"finished"`
	// Partial says that the search is incomplete: figures are lower bounds, and larger files may be
	// missing. Problems say why.
	Partial  bool     `json:"partial,omitempty"`
	Problems []string `json:"problems,omitempty"`
	Places   []Found  `json:"places"`
	// Open are deleted files that still take space because a process has them open, largest first.
	Open []OpenFile `json:"openDeleted,omitempty"`
	// Notes say what is left out on purpose.
	Notes []string `json:"notes,omitempty"`
	// Most and ByInodes are the request's.
	Most     int  `json:"most"`
	ByInodes bool `json:"byInodes,omitempty"`
}

// Found is the result for one place.
type Found struct {
	What      string `json:"what"`
	Container string `json:"container,omitempty"`
	Path      string `json:"path"`
	Bytes     int64  `json:"bytes"`
	Inodes    int64  `json:"inodes"`
	// Partial says that the figures are lower bounds, Gone that the place no longer exists.
	Partial bool `json:"partial,omitempty"`
	Gone    bool `json:"gone,omitempty"`
	// Folders and Files are the largest ones, in descending order. A folder is left out if one
	// entry in it has nine tenths of its size.
	Folders []Held `json:"folders,omitempty"`
	Files   []Held `json:"files,omitempty"`
	// Patterns are the largest sets of files in one folder whose names differ only in numbers, dates and IDs.
	Patterns []Held `json:"patterns,omitempty"`
	// Known are the folders in it that have [known.Data], or may have backups of such data.
	Known []Held `json:"known,omitempty"`
	// Mounts is how many mounts in it were left out.
	Mounts int64 `json:"mountsLeftOut,omitempty"`
}

// Held is a file, or a folder with everything below it. Its path is relative to the place.
type Held struct {
	Path   string `json:"path"`
	Bytes  int64  `json:"bytes"`
	Inodes int64  `json:"inodes"`
}

// Within says whether a path of a report is in a folder, or matches a pattern.
func Within(path, outer string) bool {
	folder, name := filepath.Split(path)
	return fsstats.Within(path, outer) || strings.Contains(outer, "*") && folder+termtext.Name(walk.Pattern(termtext.Unname(name))) == outer
}

// OpenFile is a deleted file that is still open.
type OpenFile struct {
	Container string `json:"container"`
	// Name is its last name, PID a process that has it open.
	Name  string `json:"name"`
	PID   int    `json:"pid"`
	Bytes int64  `json:"bytes"`
	// Device is its filesystem.
	Device string `json:"device"`
}

// problem records why something was not examined.
func (r *Report) problem(err error) {
	r.Partial = true
	if text := termtext.Name(err.Error()); len(r.Problems) < maxProblems {
		r.Problems = append(r.Problems, text)
	}
}

// maxProblems is how many of them are reported.
const maxProblems = 20

// Searcher searches, one pod at a time. The zero Searcher is ready.
type Searcher struct {
	// Workers, unless 0, is for a command that searches by itself: it walks with so many workers, and as fast as it can
	// unless the request names a speed other than the default.
	Workers int
	// Walked, unless nil, returns what an earlier walk has found in a folder, in place of another one.
	Walked func(path string, order walk.Order) (_ walk.Largest, ok bool)
	// at is what the present search is looking at, nil if there is none.
	at atomic.Pointer[string]
	// last is the present search, or one that has ended.
	last atomic.Pointer[running]
}

// OpenFunc finds deleted files that are open. With an error it returns what it has found.
type OpenFunc func(ctx context.Context) ([]OpenFile, error)

// Search examines the places in order, and then searches for deleted files with open, unless that
// is nil. The request has to be settled. It returns [ErrBusy] while another search is in progress,
// even if that hangs.
func (s *Searcher) Search(ctx context.Context, r Request, report Report, places []Place, open OpenFunc) (Report, error) {
	if !s.at.CompareAndSwap(nil, new("the beginning")) {
		return report, fmt.Errorf("%w, at %s: ask again when it has ended; if it never does, its filesystem hangs", ErrBusy, s.where())
	}
	report.Started, report.Most, report.ByInodes = time.Now(), r.Most, r.ByInodes
	ctx, cancel := context.WithTimeout(ctx, r.Limit)
	defer cancel()
	r.Counted = cmp.Or(r.Counted, &walk.Progress{})
	s.last.Store(&running{r.Counted, cancel})
	// A walk that hangs in the kernel is abandoned; what was found before is reported.
	steps, ended := make(chan step), make(chan struct{})
	defer close(ended)
	go func() { // ends with its walk; there is at most one
		defer close(steps)
		defer s.at.Store(nil) // first: the caller may search again at once
		s.search(ctx, r, places, open, func(st step) {
			select {
			case steps <- st:
			case <-ended:
			}
		})
	}()
	report.gather(ctx, steps, s.where)
	report.Finished = time.Now()
	return report, nil
}

// gather collects results until all have arrived or the time is up.
func (r *Report) gather(ctx context.Context, steps <-chan step, where func() string) {
	hung := make(<-chan time.Time)
	over := ctx.Done()
	for {
		select {
		case st, more := <-steps:
			if !more {
				return
			}
			if st.found != nil {
				r.Places = append(r.Places, *st.found)
				r.Partial = r.Partial || st.found.Partial
			}
			r.Open = append(r.Open, st.open...)
			for _, err := range st.errs {
				r.problem(err)
			}
		case <-over:
			over = nil
			hung = time.After(hangGrace)
		case <-hung:
			r.problem(fmt.Errorf("%s does not answer, so neither it nor what comes after it was looked at", where()))
			return
		}
	}
}

// where is what the present search is looking at, empty if there is none.
func (s *Searcher) where() string {
	if at := s.at.Load(); at != nil {
		return *at
	}
	return ""
}

// step is the result for one place.
type step struct {
	found *Found
	open  []OpenFile
	errs  []error
}

func (s *Searcher) search(ctx context.Context, r Request, places []Place, open OpenFunc, tell func(step)) {
	for i, p := range places {
		if err := ctx.Err(); err != nil {
			tell(step{errs: []error{fmt.Errorf("%d places of %d were not looked at: %w", len(places)-i, len(places), overBudget(err))}})
			break
		}
		s.at.Store(&p.Path)
		tell(s.lookAt(ctx, r, p))
	}
	if open == nil {
		return
	}
	if err := ctx.Err(); err != nil {
		tell(step{errs: []error{fmt.Errorf("deleted files that are open were not looked for: %w", overBudget(err))}})
		return
	}
	s.at.Store(new("the open files of its processes"))
	files, err := open(ctx)
	st := step{open: files}
	if err != nil {
		st.errs = []error{overBudget(err)}
	}
	for i := range st.open {
		st.open[i].Name = termtext.Name(st.open[i].Name)
	}
	tell(st)
}

// overBudget words an error that says that the time is up, or that the search was stopped.
func overBudget(err error) error {
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("the time for it is over (--limit gives more, --entries-per-second looks at more in it): %w", err)
	}
	if errors.Is(err, context.Canceled) {
		return errors.New("the search was stopped")
	}
	return err
}

func (s *Searcher) lookAt(ctx context.Context, r Request, p Place) step {
	order := walk.ByBytes
	if r.ByInodes {
		order = walk.ByInodes
	}
	opt := walk.Options{EntriesPerSecond: r.EntriesPerSecond, Without: p.Without, Workers: s.Workers, Progress: r.Counted}
	if s.Workers > 0 && r.EntriesPerSecond == DefaultEntriesPerSecond {
		opt.EntriesPerSecond = 0
	}
	if p.OnHost != "" {
		opt.Mark = func(below string) bool {
			onHost, reach := filepath.Join(p.OnHost, below), p.Path+below
			_, ok := known.At(onHost, reach)
			return ok || known.MayHaveBackups(onHost, reach)
		}
	}
	got, err := s.find(ctx, p.Path, opt, order, r.Most)
	// Any process that may create folders there chooses their names, as in pods that mount the log
	// folder.
	f := &Found{What: termtext.Name(p.What), Container: termtext.Name(p.Container), Path: termtext.Name(p.Path), Bytes: got.Bytes, Inodes: got.Inodes, Partial: got.Partial}
	if errors.Is(err, fs.ErrNotExist) {
		f.Gone, f.Partial = true, false
		return step{found: f}
	}
	st := step{found: f, errs: got.Errors}
	if err != nil {
		st.errs = append(st.errs, overBudget(err))
		f.Partial = true
	}
	f.Folders, f.Files, f.Patterns, f.Known, f.Mounts = held(got.Folders), held(got.Files), held(got.Patterns), held(got.Marked), got.MountsSkipped
	return st
}

func (s *Searcher) find(ctx context.Context, path string, opt walk.Options, order walk.Order, most int) (walk.Largest, error) {
	if s.Walked != nil && opt.Mark == nil {
		if found, ok := s.Walked(path, order); ok {
			return found, nil
		}
	}
	return walk.FindLargest(ctx, path, opt, order, most)
}

func held(list []walk.Holding) (out []Held) {
	for _, h := range list {
		out = append(out, Held{Path: termtext.Name(h.Path), Bytes: h.Bytes, Inodes: h.Inodes})
	}
	return out
}
