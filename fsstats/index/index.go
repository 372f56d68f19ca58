// Package index is the usage index: which owner uses how many bytes on which filesystem, kept up to
// date with as little work as possible. It is a library: the daemon has one for a node, the
// snapshotter one for its snapshots. It imports fsstats/walk and fsstats/pace of this module and nothing else.
//
// # What it knows
//
// Owners have parts: a container has a writable layer and a log folder. A part is a directory tree,
// or a figure that the caller provides ([Index.Put]). A part below another one counts for itself
// only, so that nothing counts twice. Each figure has bytes, inodes, when it was measured and how.
//
// # When it measures
//
// Cheap hints decide the order of the work, never its result:
//
//   - It asks each second for the used bytes and inodes of each filesystem. While they
//     have not changed since a part was measured, the part waits.
//   - When they have, it first measures the parts whose owner has written something
//     ([Options.Written]), and of these the fastest growing; then the others, each
//     less and less often while its figure stays the same and the figures explain the usage.
//   - It updates the figures of such writers each second by checking what has
//     changed in the tree ([Updated]), which costs a hundredth. Such a check may miss
//     something, so it never counts as a measurement: a full one still follows every
//     few seconds.
//   - Everything is measured again before it is MaxAge old, slowly, whatever the
//     hints say: replacing a file by one of the same size changes no usage. This
//     limits the age of each figure, and the age is reported.
//
// Measuring takes no more than CorePercent of one core, except for first figures and [Index.Hurry].
// A filesystem that hangs delays no other one: each has its own workers. A large tree delays no small one.
//
// With [Options.ReadsPerSecond] it reads slowly from the disks unless one is short, and slower still for a
// part that nothing points to. A tree that is large and not cached can then be hours behind.
//
// # What it costs when nothing happens
//
// One question about each filesystem per second, and the slow refresh.
package index

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cleave-cri/cleave/fsstats/pace"
	"github.com/cleave-cri/cleave/fsstats/walk"
)

// Kind is the type of an owner, such as "container". The caller chooses the names.
type Kind string

// Owner is a user of disk space.
type Owner struct {
	Kind Kind
	ID   string
	// Rank says how soon its first figures are wanted: a higher rank first.
	Rank  int
	Parts []Part
}

// Part is what an owner has in one place on one filesystem.
type Part struct {
	// Name distinguishes an owner's parts.
	Name string
	// Path is the folder to measure: absolute, without symlinks. Empty means that the figure is
	// provided by [Index.Put].
	Path string
}

// Key identifies a part.
type Key struct {
	Kind Kind   `json:"kind"`
	ID   string `json:"id"`
	Part string `json:"part"`
}

func (k Key) compare(o Key) int {
	switch {
	case k.Kind != o.Kind:
		return cmp.Compare(k.Kind, o.Kind)
	case k.ID != o.ID:
		return strings.Compare(k.ID, o.ID)
	}
	return strings.Compare(k.Part, o.Part)
}

// String is for messages and errors.
func (k Key) String() string { return fmt.Sprintf("%s %s, %s", k.Kind, k.ID, k.Part) }

// FS names a filesystem for as long as it is mounted; the caller's Space provides it. Two
// filesystems that were mounted one after the other must not have the same name, even if they had
// the same device number.
type FS string

// Space is the total usage of a filesystem at one moment.
type Space struct {
	FS        FS    `json:"fs"`
	UsedBytes int64 `json:"usedBytes"`
	// UsedInodes is nil where the kernel does not count them (btrfs).
	UsedInodes *int64 `json:"usedInodes,omitempty"`
	// At is just before the kernel was asked.
	At time.Time `json:"at"`
}

// How a figure was obtained. The caller may use other words.
const (
	// Walked: each file was checked.
	Walked = "walk"
	// Updated: each file was checked some seconds ago, at Figure.Proven, and since then only what
	// has changed in the tree.
	Updated = "walk+changes"
	// Given: the caller provided it.
	Given = "given"
)

// Figure is a part's usage.
type Figure struct {
	Bytes  int64 `json:"bytes"`
	Inodes int64 `json:"inodes"`
	// Started and Finished frame the measurement: writes before Started are in the figure, later
	// ones may be. In an Updated figure that holds for files that were created, deleted or being
	// written; for any other file it holds for writes before Proven.
	Started  time.Time `json:"started"`
	Finished time.Time `json:"finished"`
	// Proven is when the last complete measurement began, if that was not at Started.
	Proven time.Time `json:"proven,omitzero"`
	How    string    `json:"how"`
	// Partial says that it is a lower bound.
	Partial bool `json:"partial,omitempty"`
	// Cost is the processor time of the measurement. 0 is unknown: then it is estimated from the
	// number of inodes.
	Cost time.Duration `json:"-"`
	// Memory is what was remembered of the tree, nil for nothing. It is internal to the index: a
	// View's Figures have none.
	Memory Memory `json:"-"`
}

// ProvenAt is when the last complete measurement began.
func (f Figure) ProvenAt() time.Time {
	if f.Proven.IsZero() {
		return f.Started
	}
	return f.Proven
}

// Memory is what a measurement remembers of a tree, so that its figures can be updated with little
// work. A [walk.Memory] is one. It is used by one goroutine at a time.
type Memory interface {
	// Again checks what has changed in the tree since the last check, and the files at the paths in
	// look, which are relative to the tree. After an error the Memory can't be used any more.
	Again(ctx context.Context, opt walk.Options, look []string) (walk.Fresh, error)
	// Folders is how many directories are remembered.
	Folders() int
}

// Subject is a part to measure.
type Subject struct {
	Key  Key
	Path string
	// FS is its filesystem, and Before its last figure; nil if it has none.
	FS     FS
	Before *Figure
	// Without are folders below Path that belong to other parts.
	Without []string
	// EntriesPerSecond is the allowed speed, 0 for no limit.
	EntriesPerSecond int
	// RememberFolders is how many directories may be remembered in the Figure's Memory; 0 if no
	// Memory is wanted. A MeasureFunc may always return none.
	RememberFolders int
	// Throttle and Progress are for the walk, and may be nil. Ranking is nil unless a MeasureFunc sets it for another one.
	Throttle pace.Throttle
	Progress *walk.Progress
	Ranking  *walk.Ranking
}

// WalkOptions are those for a walk of the subject.
func (s Subject) WalkOptions() walk.Options {
	return walk.Options{EntriesPerSecond: s.EntriesPerSecond, Without: s.Without, Throttle: s.Throttle, Progress: s.Progress, Ranking: s.Ranking}
}

// MeasureFunc measures a part. [Walk] is one; a caller may first look for a quota of the kernel's.
// A part that does not exist is an error; one that could only be read in part is not an error, but
// a partial Figure.
type MeasureFunc func(ctx context.Context, what Subject) (Figure, error)

// Walk is the MeasureFunc that checks each file.
func Walk(ctx context.Context, what Subject) (Figure, error) {
	var (
		u   walk.Result
		m   *walk.Memory
		err error
	)
	opt := what.WalkOptions()
	cost := CostOf(func() {
		if what.RememberFolders > 0 {
			u, m, err = walk.Remember(ctx, what.Path, opt, what.RememberFolders)
		} else {
			u, err = walk.Measure(ctx, what.Path, opt)
		}
	})
	f := Figure{Bytes: u.Bytes, Inodes: u.Inodes, Started: u.Started, Finished: u.Finished, How: Walked, Partial: u.Partial, Cost: cost}
	if m != nil {
		f.Memory = m
	}
	return f, err
}

// update returns the figure of what after a check of the changes since before. looked is how many
// inodes were checked.
func update(ctx context.Context, what Subject, before Figure, memory Memory, look []string) (f Figure, looked int64, err error) {
	var fresh walk.Fresh
	cost := CostOf(func() {
		fresh, err = memory.Again(ctx, walk.Options{Without: what.Without, Throttle: what.Throttle}, look)
	})
	f = Figure{
		Bytes: fresh.Bytes, Inodes: fresh.Inodes, Started: fresh.Started, Finished: fresh.Finished,
		Proven: before.ProvenAt(), How: Updated, Cost: cost, Memory: memory,
	}
	return f, fresh.Looked, err
}

// Options configure an index. Space is required, everything else has a default.
type Options struct {
	// Space returns the usage of the filesystem of a path. It is called from two goroutines and has
	// to return within seconds even if a filesystem hangs. An error that wraps fs.ErrNotExist means
	// that the path does not exist, any other that the usage is unknown at the moment.
	Space func(path string) (Space, error)
	// Polled is for a caller that polls some filesystems itself. It returns the present usage of one, so that Space need not
	// be asked in each Period, or else false.
	Polled func(fs FS) (_ Space, ok bool)
	// Measure measures a part; [Walk] unless set.
	Measure MeasureFunc
	// Written returns a number that grows when an owner may have written something, and false if
	// that is unknown. It is a hint. It is called only for owners on a filesystem whose usage has
	// changed. nil means that no hints are available.
	Written func(o Kind, id string) (counter uint64, ok bool)
	// Writing returns files that an owner's processes have open for writing, as absolute paths like
	// those of the parts. It is a hint, called before each check of changes: a file that was not
	// written for half a minute and is now written again is then found at once, instead of by the
	// next measurement. It must be quick. nil means that no such files are known.
	Writing func(o Kind, id string) []string
	// Resting says that the filesystems hardly change. Written is then asked only after a kick or a
	// new list of owners, and not in each Period. nil means never.
	Resting func() bool
	// Short says that a filesystem is short of space or inodes, or nearly so. Its parts are then measured without a
	// limit on reads. It must be quick. If it is nil, that holds for what [Index.Hurry] has asked for.
	Short func(fs FS) bool
	// Known returns named parts of the unattributed usage of a filesystem, for reports. It is called
	// by [Index.View], and must not call that.
	Known func(fs FS) []Known

	// Period is the time between two checks of the filesystems. Default 1 s.
	Period time.Duration
	// HotEvery is the shortest time between two measurements of a part whose owner writes. Default
	// 1 s; more for a large tree, by CorePercent.
	HotEvery time.Duration
	// ProveEvery is the time between two measurements of a part whose figures are updated in
	// between, which is then done each HotEvery. Default 5 s; up to twice that for a large tree.
	ProveEvery time.Duration
	// MostFolders is how many directories are remembered for updates, of all trees together, at
	// some 200 bytes each. Default 200 000; less than 0 means none.
	MostFolders int
	// SuspectEvery is the shortest time between two measurements of any other part while the usage
	// of its filesystem changes. It doubles, up to SuspectMax, each time that the figure has not
	// changed. A small tree that grows by a MiB or more is measured each HotEvery. Defaults 10 s and 5 min.
	SuspectEvery, SuspectMax time.Duration
	// MaxAge is the time within which every figure is measured again, plus the time that the slow
	// refresh takes. Default 1 h.
	MaxAge time.Duration
	// CorePercent is how much of one core measuring may take, in percent, not counting first
	// figures and the slow refresh. Default 2.7.
	CorePercent float64
	// ReadsPerSecond is how often all measurements together may read from the disks, for first figures and while
	// the figures leave a change unexplained. RestingReadsPerSecond is for the others. By default there is no limit.
	ReadsPerSecond, RestingReadsPerSecond int
	// FirstAtOnce is for a caller that waits for the first figures: so many are measured at a time on
	// each filesystem, without a rest. By default it is one, and small trees take a quarter of a core.
	FirstAtOnce int
	// RefreshEntriesPerSecond is the speed of the slow refresh; 1 000 take about 0.15 % of a core.
	// Default 1 000, or as much as MaxAge needs.
	RefreshEntriesPerSecond int
	// StateFile keeps figures over a restart; empty means no file.
	StateFile string
	// SaveEvery is how often it is written. Default 1 min.
	SaveEvery time.Duration
}

func (o Options) withDefaults() Options {
	if o.Measure == nil {
		o.Measure = Walk
	}
	if o.Written == nil {
		o.Written = func(Kind, string) (uint64, bool) { return 0, false }
	}
	if o.Known == nil {
		o.Known = func(FS) []Known { return nil }
	}
	o.Period = cmp.Or(o.Period, time.Second)
	if o.Writing == nil {
		o.Writing = func(Kind, string) []string { return nil }
	}
	o.HotEvery = cmp.Or(o.HotEvery, time.Second)
	o.ProveEvery = max(cmp.Or(o.ProveEvery, 5*time.Second), o.HotEvery)
	o.MostFolders = max(cmp.Or(o.MostFolders, 200_000), 0)
	o.SuspectEvery = cmp.Or(o.SuspectEvery, 10*time.Second)
	o.SuspectMax = max(cmp.Or(o.SuspectMax, 5*time.Minute), o.SuspectEvery)
	o.MaxAge = cmp.Or(o.MaxAge, time.Hour)
	o.CorePercent = cmp.Or(o.CorePercent, 2.7)
	o.RefreshEntriesPerSecond = cmp.Or(o.RefreshEntriesPerSecond, 1000)
	o.SaveEvery = cmp.Or(o.SaveEvery, time.Minute)
	return o
}

// View is the state of the index at one moment. It is immutable once it is published.
type View struct {
	// At is when it was made; each figure has its own time.
	At time.Time
	// Owners are sorted by kind and ID.
	Owners []OwnerView
	// Filesystems are those that parts are on, sorted by name.
	Filesystems []Attribution
	// Problem says why the index as a whole does not work well, such as an unreadable state file;
	// empty without a problem.
	Problem string
	// Entries counts the inodes checked since the start, by reason.
	Entries Entries
}

// Entries counts work. Update is for checks of changes.
type Entries struct {
	First, Update, Hot, Suspect, Refresh int64
}

// OwnerView is one owner.
type OwnerView struct {
	Kind  Kind
	ID    string
	Parts []PartView
}

// PartView is one part of an owner.
type PartView struct {
	Name string
	Path string
	// FS is the part's filesystem, empty while unknown.
	FS FS
	// Figure is the last good figure, nil before the first: unknown is not zero.
	Figure *Figure
	// Unmoved is until when the usage of its filesystem is known not to have changed since the
	// figure's measurement began: the figure is more current than the time of its measurement
	// suggests. It is Figure.Finished if the usage has changed, and for a provided figure; zero
	// without a figure.
	Unmoved time.Time
	// Gone says that the part's folder does not exist.
	Gone bool
	// Problem says why there is no newer figure.
	Problem string
	// Measuring is when the present measurement began, zero if there is none: a long time means a
	// very large tree or a disk that hangs. The slow refresh, which may take long, does not count.
	Measuring time.Time
	// Advanced is when a measurement last read from the disk, if reads are limited.
	Advanced time.Time
}

// Owner finds an owner; ok is false if there is none.
func (v *View) Owner(kind Kind, id string) (o OwnerView, ok bool) {
	i, ok := slices.BinarySearchFunc(v.Owners, Key{Kind: kind, ID: id}, func(o OwnerView, k Key) int {
		return Key{Kind: o.Kind, ID: o.ID}.compare(k)
	})
	if !ok {
		return OwnerView{}, false
	}
	return v.Owners[i], true
}

// Part finds a part of an owner.
func (o OwnerView) Part(name string) (p PartView, ok bool) {
	i := slices.IndexFunc(o.Parts, func(p PartView) bool { return p.Name == name })
	if i < 0 {
		return PartView{}, false
	}
	return o.Parts[i], true
}

// Index is a usage index. Its methods may be called from several goroutines and never wait for a
// measurement.
type Index struct {
	opt      Options
	limiters limiters
	wake     chan struct{}
	changed  chan struct{}

	// viewing is held while a view is made.
	viewing sync.Mutex
	newest  *View // guarded by viewing
	// outdated says that the book has changed since that view was made.
	outdated atomic.Bool

	mu   sync.Mutex
	book *book // guarded by mu
}

// New returns an index without owners. Figures of a state file are used once their owners are set;
// an unusable file is reported in the View's Problem, and the index starts without figures.
func New(opt Options) (*Index, error) {
	if opt.Space == nil {
		return nil, errors.New("make a usage index: Options.Space is not set")
	}
	opt = opt.withDefaults()
	x := &Index{opt: opt, limiters: newLimiters(opt), wake: make(chan struct{}, 1), changed: make(chan struct{}, 1), book: newBook(opt)}
	if opt.StateFile != "" {
		var err error
		if x.book.kept, x.book.keptSpaces, err = load(opt.StateFile); err != nil {
			x.book.problem = err.Error()
		}
	}
	x.publish()
	return x, nil
}

// View returns the newest view. It waits for no measurement. Views are made on request: there are
// far more measurements than readers.
func (x *Index) View() *View {
	x.viewing.Lock()
	defer x.viewing.Unlock()
	if !x.outdated.Swap(false) {
		return x.newest
	}
	x.mu.Lock()
	filesystems := slices.Collect(maps.Keys(x.book.spaces))
	x.mu.Unlock()
	known := map[FS][]Known{}
	for _, fs := range filesystems {
		known[fs] = x.opt.Known(fs)
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.newest = x.book.view(time.Now(), known)
	return x.newest
}

// Changed receives a value after a measurement has ended, successful or not. Several may be
// combined into one value.
func (x *Index) Changed() <-chan struct{} { return x.changed }

// SetOwners sets the present owners. Figures of parts that stay are kept; those of removed owners
// are forgotten. An invalid part, whose path is not absolute or belongs to another part, is left
// out and reported in the error; all others count.
func (x *Index) SetOwners(owners []Owner) error {
	x.mu.Lock()
	if x.book.listing == 0 {
		x.book.firstListed = time.Now()
	}
	err := x.book.setOwners(owners)
	x.mu.Unlock()
	x.publish()
	x.Kick()
	return err
}

// Put provides the figure of a part without a path. fs is its filesystem. An unknown part is not an
// error: it was removed meanwhile.
func (x *Index) Put(key Key, fs FS, f Figure) { x.PutAll([]Put{{key, fs, f}}) }

// Put is a figure that the caller has measured, for [Index.PutAll].
type Put struct {
	Key    Key
	FS     FS
	Figure Figure
}

// PutAll is Put for many. They result in a single View, which costs as much as for one figure, and
// in none if all figures are already known.
func (x *Index) PutAll(all []Put) {
	changed := false
	x.mu.Lock()
	for _, p := range all {
		p.Figure.How = cmp.Or(p.Figure.How, Given)
		changed = x.book.give(p.Key, p.FS, p.Figure) || changed
	}
	x.mu.Unlock()
	if changed {
		x.publish()
	}
}

// Moved says that the mount table has changed: each part may be on another filesystem now.
func (x *Index) Moved() {
	x.mu.Lock()
	x.book.forgetPlaces()
	x.mu.Unlock()
	x.Kick()
}

// Want has a part measured next, however new its figure is.
func (x *Index) Want(key Key) {
	x.mu.Lock()
	if p := x.book.parts[key]; p != nil {
		p.stale = true
	}
	x.mu.Unlock()
	x.Kick()
}

// Hurry has all parts on a filesystem measured now, small trees first, for a caller that waits to learn who took
// some space. That may take a few seconds of processor time at once, and in the long run CorePercent once more.
func (x *Index) Hurry(fs FS) {
	now := time.Now()
	x.mu.Lock()
	for _, p := range x.book.onDisk {
		if p.fs == fs && p.hurried.IsZero() {
			p.hurried = now
		}
	}
	x.mu.Unlock()
	x.Kick()
}

// Grew is a hint for one part: the caller has seen it grow by so many bytes. From a MiB on, the part is
// measured once its figure is HotEvery old, as far as CorePercent allows.
func (x *Index) Grew(key Key, bytes int64) {
	if bytes < surge {
		return
	}
	x.mu.Lock()
	if p := x.book.parts[key]; p != nil {
		p.interval, p.moving = min(p.interval, x.opt.HotEvery), true
	}
	x.mu.Unlock()
	x.Kick()
}

// Kick has the index check at once whether there is something to do.
func (x *Index) Kick() {
	select {
	case x.wake <- struct{}{}:
	default: // one is enough
	}
}

// publish makes the book's state that of the next view.
func (x *Index) publish() { x.outdated.Store(true) }

// endGrace is how long Run waits for measurements after its context ended: one on a disk that hangs
// can't be cancelled.
const endGrace = 5 * time.Second

// Run measures until ctx ends. The error names the measurements that did not end in time.
func (x *Index) Run(ctx context.Context) error {
	results := make(chan result)
	running, saved := 0, time.Now()
	for {
		wait := x.step(ctx, results, &running)
		timer := time.NewTimer(max(wait, 0))
		select {
		case <-ctx.Done():
			timer.Stop()
			return errors.Join(x.drain(ctx, results, running), x.save())
		case r := <-results:
			running--
			x.finish(r)
		case <-x.wake:
			x.mu.Lock()
			x.book.hinted = false // a new hint may be the reason
			x.mu.Unlock()
		case <-timer.C:
		}
		timer.Stop()
		if x.opt.StateFile != "" && time.Since(saved) >= x.opt.SaveEvery {
			saved = time.Now()
			x.forgetEarlier()
			x.note(x.save())
		}
	}
}

// result is a measurement that has ended, or the end of a round of questions about the parts'
// filesystems.
type result struct {
	// noted says that the book has its outcome already.
	noted  bool
	job    job
	figure Figure
	// looked is how many inodes were checked to update a figure.
	looked int64
	// waited is how long it waited for its reads to be allowed.
	waited time.Duration
	err    error
}

// step asks about the filesystems if it is time for that, starts the due measurements, and returns
// how long there is nothing else to do.
func (x *Index) step(ctx context.Context, results chan<- result, running *int) time.Duration {
	now := time.Now()
	x.mu.Lock()
	questions := x.book.questions(now)
	places := x.book.placeQuestions(now)
	x.mu.Unlock()
	x.ask(ctx, questions)
	if len(places) > 0 {
		// In parallel to everything else: there may be many, on a filesystem that does not answer.
		*running++
		go func() { // ends with a result that Run waits for
			var all sync.WaitGroup
			for part := range slices.Chunk(places, (len(places)+mostAskers-1)/mostAskers) {
				all.Go(func() { x.ask(ctx, part) })
			}
			all.Wait()
			x.mu.Lock()
			x.book.placing = time.Time{}
			x.mu.Unlock()
			deliver(ctx, results, result{noted: true})
		}()
	}
	x.mu.Lock()
	asked := x.book.hintsWanted()
	x.mu.Unlock()
	for _, o := range asked {
		counter, ok := x.opt.Written(o.Kind, o.ID)
		x.mu.Lock()
		x.book.hint(o, counter, ok)
		x.mu.Unlock()
	}
	x.mu.Lock()
	jobs, wait := x.book.next(time.Now())
	x.mu.Unlock()
	for _, j := range jobs {
		*running++
		go func() { // ends with a result that Run waits for
			deliver(ctx, results, x.work(ctx, j))
		}()
	}
	if len(questions) > 0 || len(jobs) > 0 {
		x.publish()
	}
	return wait
}

// mostAskers is how many paths are asked about at once: each one that hangs takes until its
// timeout.
const mostAskers = 8

func (x *Index) ask(ctx context.Context, questions []question) {
	for _, q := range questions {
		if ctx.Err() != nil {
			return
		}
		space, err := x.space(q)
		x.mu.Lock()
		x.book.answer(q, space, err, time.Now())
		x.mu.Unlock()
	}
}

func (x *Index) space(q question) (Space, error) {
	if q.fs != "" && x.opt.Polled != nil {
		if space, ok := x.opt.Polled(q.fs); ok {
			return space, nil
		}
	}
	return x.opt.Space(q.path)
}

// deliver passes a result to Run, which still waits for a while after ctx has ended.
func deliver(ctx context.Context, results chan<- result, r result) {
	select {
	case results <- r:
		return
	case <-ctx.Done():
	}
	timer := time.NewTimer(endGrace)
	defer timer.Stop()
	select {
	case results <- r:
	case <-timer.C:
	}
}

// work runs a job, and those that follow it.
func (x *Index) work(ctx context.Context, j job) result {
	for more := true; more; {
		r := x.do(ctx, j)
		if len(j.queue) == 0 || ctx.Err() != nil {
			return r
		}
		x.mu.Lock()
		if x.book.hasGrown(j) {
			x.mu.Unlock()
			return r
		}
		x.book.finish(r, time.Now())
		j, more = x.book.follow(j, time.Now())
		x.mu.Unlock()
		x.announce()
	}
	return result{noted: true}
}

// do runs a job. It turns a panic into an error: a failing measurement must not end the whole
// program.
func (x *Index) do(ctx context.Context, j job) (r result) {
	var waited atomic.Int64
	j.subject.Throttle = x.throttleOf(j, &waited)
	r.job = j
	defer func() {
		r.waited = time.Duration(waited.Load())
		if p := recover(); p != nil {
			r.err = fmt.Errorf("measuring %s panicked, report this as a bug of cleave: %v", j.subject.Path, p)
		}
	}()
	if j.why == updating {
		r.figure, r.looked, r.err = update(ctx, j.subject, j.figure, j.memory, x.writing(j.subject))
		return r
	}
	r.figure, r.err = x.opt.Measure(ctx, j.subject)
	if r.err != nil || r.figure.Memory == nil {
		r.figure.Memory = nil
		return r
	}
	// The walk took some time, and another figure may be newer than its start: update this one to
	// the present.
	f, looked, err := update(ctx, j.subject, r.figure, r.figure.Memory, nil)
	if err != nil {
		r.figure.Memory = nil
		return r
	}
	f.Cost += r.figure.Cost
	r.figure, r.looked = f, looked
	return r
}

// writing returns the files below a subject's folder that its owner writes to, relative to that
// folder.
func (x *Index) writing(what Subject) (look []string) {
	for _, path := range x.opt.Writing(what.Key.Kind, what.Key.ID) {
		if isBelow(path, what.Path) {
			look = append(look, strings.TrimPrefix(path, what.Path))
		}
	}
	return look
}

func (x *Index) finish(r result) {
	if !r.noted {
		x.mu.Lock()
		x.book.finish(r, time.Now())
		x.mu.Unlock()
	}
	x.announce()
}

// announce publishes a measurement, and signals [Index.Changed].
func (x *Index) announce() {
	x.publish()
	select {
	case x.changed <- struct{}{}:
	default: // a value is already waiting
	}
}

func (x *Index) note(err error) {
	x.mu.Lock()
	x.book.problem = ""
	if err != nil {
		x.book.problem = err.Error()
	}
	x.mu.Unlock()
}

// drain waits for measurements that are still running.
func (x *Index) drain(ctx context.Context, results <-chan result, running int) error {
	timer := time.NewTimer(endGrace)
	defer timer.Stop()
	for ; running > 0; running-- {
		select {
		case r := <-results:
			if r.err == nil {
				x.finish(r)
			} else if ctx.Err() != nil {
				x.mu.Lock()
				x.book.drop(r.job)
				x.mu.Unlock()
			}
		case <-timer.C:
			x.mu.Lock()
			defer x.mu.Unlock()
			return fmt.Errorf("measurements are still running: %s", strings.Join(x.book.measuring(), "; "))
		}
	}
	return nil
}
