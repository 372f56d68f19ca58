package index

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/fsstats/walk"
)

// book has the index's data and decisions: no clock, no files. Times are arguments.
type book struct {
	opt    Options
	owners map[owner]*ownerState
	parts  map[Key]*part
	// listing counts the lists of owners. Each owner and part has the number of the last one with it.
	listing uint64
	// sorted are the same parts in the order of their keys, onDisk those of them with a path.
	sorted, onDisk []*part
	// spaces are the filesystems that parts are on.
	spaces map[FS]*space
	// found adds up the first figures of the parts in the first list: those show what was there, and explain no change.
	found map[FS]amount
	// kept are figures of a state file whose owners have not appeared yet.
	kept       map[Key]keptPart
	keptSpaces map[FS]keptSpace
	// firstListed is when the owners were first set; zero before that, and once kept is dropped.
	firstListed time.Time
	problem     string
	entries     Entries
	// asked is when filesystems were last asked about.
	asked time.Time
	// hinted says that owners were asked for hints since the last answer about a filesystem or kick.
	hinted bool
	// placing is since when a round of questions about the parts' filesystems is under way; zero if none is.
	placing time.Time
	// rest is until when nothing is measured for a reason, so that measuring takes no more than its
	// share.
	rest [refresh + 1]time.Time
	// expressRest is the same for small trees during a long rest.
	expressRest time.Time
}

type owner struct {
	Kind Kind
	ID   string
}

type ownerState struct {
	listing uint64
	rank    int
	// counter is the last hint.
	counter uint64
	known   bool
	// writes counts how often the counter has changed.
	writes uint64
}

// part is the state of a part.
type part struct {
	key     Key
	owner   *ownerState
	listing uint64
	initial bool   // it was in the first list
	path    string // empty: its figures are given
	without []string
	fs      FS
	// lost says that its filesystem has to be determined again; placeAsked is when that was last
	// tried.
	lost       bool
	placeAsked time.Time
	// gone says that its folder does not exist. It is not measured then; determining its filesystem
	// finds it again.
	gone   bool
	figure *Figure
	// stale says that the figure is shown but does not count as measured.
	stale bool
	// hurried is since when it waits for an urgent measurement; zero if it does not.
	hurried time.Time
	// interval is the time to the next measurement as a suspect, doubt is the shorter one that
	// applies while its filesystem is overdrawn.
	interval, doubt time.Duration
	// growth is the difference of the last two figures, in bytes per second.
	growth float64
	// writes is the owner's count when the last measurement began, seen when that of the figure
	// began.
	writes, seen uint64
	// memory is what is remembered of the tree, nil for nothing; updated is when the figure was
	// last updated from it, or when it was created.
	memory  Memory
	folders int // in memory, when last known
	updated time.Time
	// moving says that the last check changed the figure.
	moving bool
	// cost is the processor time of the last measurement.
	cost    time.Duration
	problem string
	tried   time.Time // when the last measurement ended, successful or not
	running map[reason]measurement
	// advanced is when one of them last read from the disk.
	advanced time.Time
	// rest is that of its filesystem when its last measurement began, less what that has explained.
	rest amount
}

// measurement is one that is running.
type measurement struct {
	began   time.Time
	counted *walk.Progress
	// reads are counted if they are limited.
	reads int
}

// space is a filesystem.
type space struct {
	last Space
	// changed is when the usage was last seen to have changed.
	changed time.Time
	// overdrawn says that its parts claim more than is used on it.
	overdrawn bool
	// unowned is the usage without an owner when all parts last became suspects.
	unowned int64
	// rest is the usage without an owner at the last answer, and what [book.found] has. A change of it is unexplained.
	rest    amount
	problem string
}

func newBook(opt Options) *book {
	return &book{opt: opt, owners: map[owner]*ownerState{}, parts: map[Key]*part{}, spaces: map[FS]*space{}, found: map[FS]amount{}}
}

func (b *book) setOwners(owners []Owner) error {
	var errs []error
	added := false
	paths := make(map[string]Key, len(b.onDisk))
	b.listing++
	for _, o := range owners {
		who := owner{o.Kind, o.ID}
		state := b.owners[who]
		if state == nil {
			state = &ownerState{}
			b.owners[who] = state
		}
		state.rank, state.listing = o.Rank, b.listing
		for _, p := range o.Parts {
			key := Key{o.Kind, o.ID, p.Name}
			path := p.Path
			if path != "" {
				path = filepath.Clean(path)
				if !filepath.IsAbs(path) {
					errs = append(errs, fmt.Errorf("%s: the path %q is not absolute", key, p.Path))
					continue
				}
				if other, taken := paths[path]; taken {
					errs = append(errs, fmt.Errorf("%s: %s already has the path %s", key, other, path))
					continue
				}
				paths[path] = key
			}
			if old := b.parts[key]; old != nil && old.listing == b.listing {
				errs = append(errs, fmt.Errorf("%s is listed twice", key))
				continue
			}
			added = b.keep(key, path) || added
			b.parts[key].owner, b.parts[key].listing = state, b.listing
		}
	}
	maps.DeleteFunc(b.parts, func(_ Key, p *part) bool { return p.listing != b.listing })
	maps.DeleteFunc(b.owners, func(_ owner, o *ownerState) bool { return o.listing != b.listing })
	if added || len(b.parts) != len(b.sorted) {
		b.sorted = slices.SortedFunc(maps.Values(b.parts), func(x, y *part) int { return x.key.compare(y.key) })
		b.onDisk = slices.DeleteFunc(slices.Clone(b.sorted), func(p *part) bool { return p.path == "" })
		b.nest()
	}
	b.forgetSpaces()
	return errors.Join(errs...)
}

// keep makes sure that there is a part for a path, and says whether it is new.
func (b *book) keep(key Key, path string) (added bool) {
	p := b.parts[key]
	if p != nil && p.path == path {
		return false
	}
	p = &part{key: key, initial: b.listing == 1, path: path, lost: path != "", interval: b.opt.SuspectEvery, doubt: b.opt.HotEvery, running: map[reason]measurement{}}
	b.parts[key] = p
	kept, ok := b.kept[key]
	if !ok || kept.Path != path {
		return true
	}
	delete(b.kept, key)
	figure := kept.Figure
	p.figure, p.fs, p.tried = &figure, kept.FS, figure.Finished
	p.interval = max(min(kept.Interval, b.opt.SuspectMax), b.opt.SuspectEvery)
	return true
}

// nest finds for each part the parts below it. A part whose tree has changed its borders is
// measured again.
func (b *book) nest() {
	inside := map[Key][]string{}
	var open []*part // possible ancestors of the current path, the outermost first
	byPath := slices.SortedFunc(slices.Values(b.onDisk), func(x, y *part) int { return comparePaths(x.path, y.path) })
	for _, p := range byPath {
		for len(open) > 0 && !isBelow(p.path, open[len(open)-1].path) {
			open = open[:len(open)-1]
		}
		if len(open) > 0 {
			above := open[len(open)-1].key
			inside[above] = append(inside[above], p.path)
		}
		open = append(open, p)
	}
	for key, p := range b.parts {
		if !slices.Equal(p.without, inside[key]) {
			p.without, p.stale = inside[key], true
		}
	}
}

// comparePaths orders paths name by name, so that all that is below a folder follows it.
func comparePaths(x, y string) int {
	for i := range min(len(x), len(y)) {
		switch {
		case x[i] == y[i]:
		case x[i] == '/':
			return -1
		case y[i] == '/':
			return 1
		default:
			return cmp.Compare(x[i], y[i])
		}
	}
	return cmp.Compare(len(x), len(y))
}

func isBelow(path, above string) bool {
	rest, ok := strings.CutPrefix(path, above)
	return above == "/" || ok && strings.HasPrefix(rest, "/")
}

// hintsWanted returns the owners for which it matters whether they have written: once after each
// answer about a filesystem and each kick, however many measurements end in between.
func (b *book) hintsWanted() (out []owner) {
	if b.hinted {
		return nil
	}
	b.hinted = true
	for _, p := range b.onDisk {
		if who := (owner{p.key.Kind, p.key.ID}); b.gateOpen(p) && (len(out) == 0 || out[len(out)-1] != who) {
			out = append(out, who)
		}
	}
	return out
}

func (b *book) hint(who owner, counter uint64, ok bool) {
	o := b.owners[who]
	if o == nil {
		return
	}
	if ok && (!o.known || o.counter != counter) {
		o.writes++
	}
	o.counter, o.known = counter, ok
}

// measuring lists what is being measured, for messages.
func (b *book) measuring() (out []string) {
	for _, p := range b.onDisk {
		if len(p.running) > 0 {
			out = append(out, p.path)
		}
	}
	return out
}

// view makes a View of the present state.
func (b *book) view(now time.Time, known map[FS][]Known) *View {
	v := &View{At: now, Problem: b.problem, Entries: b.entries, Owners: slices.Grow([]OwnerView(nil), len(b.owners))}
	byFS := make(map[FS]*Attribution, len(b.spaces))
	for fs := range b.spaces {
		byFS[fs] = &Attribution{}
	}
	parts := make([]PartView, len(b.sorted)) // of all owners
	for i, p := range b.sorted {
		key := p.key
		if n := len(v.Owners); n == 0 || v.Owners[n-1].Kind != key.Kind || v.Owners[n-1].ID != key.ID {
			v.Owners = append(v.Owners, OwnerView{Kind: key.Kind, ID: key.ID})
		}
		o := &v.Owners[len(v.Owners)-1]
		pv := PartView{Name: key.Part, Path: p.path, FS: p.fs, Figure: p.figure, Unmoved: b.unmoved(p), Gone: p.gone, Problem: p.problem, Advanced: p.advanced}
		for why, m := range p.running {
			if why == refresh {
				continue
			}
			if pv.Measuring.IsZero() || m.began.Before(pv.Measuring) {
				pv.Measuring = m.began
			}
		}
		parts[i] = pv
		o.Parts = parts[i-len(o.Parts) : i+1 : i+1]
		if a := byFS[p.fs]; a != nil {
			a.add(key.Kind, p.figure)
		}
	}
	for _, fs := range slices.Sorted(maps.Keys(b.spaces)) {
		s, a := b.spaces[fs], byFS[fs]
		a.close(s.last, known[fs])
		a.Problem = s.problem
		v.Filesystems = append(v.Filesystems, *a)
	}
	return v
}
