package index

import (
	"errors"
	"io/fs"
	"maps"
	"math"
	"slices"
	"time"
)

// forgetSpaces drops filesystems that no part is on.
func (b *book) forgetSpaces() {
	used := map[FS]bool{}
	for _, p := range b.parts {
		used[p.fs] = true
	}
	maps.DeleteFunc(b.spaces, func(fs FS, _ *space) bool { return !used[fs] })
}

func (b *book) forgetPlaces() {
	for _, p := range b.parts {
		p.lost, p.placeAsked = p.path != "", time.Time{}
	}
	b.asked = time.Time{}
}

// question is a question about the filesystem of a path.
type question struct {
	path string
	// fs is the filesystem that should be there, empty if the question is where a part is.
	fs  FS
	key Key
}

// placeEvery is how often to determine the filesystem of a part whose path does not answer.
const placeEvery = 10 * time.Second

// placeQuestions returns questions for the parts whose filesystem has to be determined. There are
// none while an earlier round is under way.
func (b *book) placeQuestions(now time.Time) (out []question) {
	if !b.placing.IsZero() {
		return nil
	}
	for _, p := range b.onDisk {
		if p.lost && (p.placeAsked.IsZero() || now.Sub(p.placeAsked) >= placeEvery) {
			out = append(out, question{path: p.path, key: p.key})
		}
	}
	if len(out) > 0 {
		b.placing = now
	}
	return out
}

// questions returns the filesystems to ask about now.
func (b *book) questions(now time.Time) (out []question) {
	if now.Sub(b.asked) < b.opt.Period {
		return nil
	}
	b.asked = now.Add(-time.Duration(now.UnixNano()) % b.opt.Period) // the next questions come with the process's other timers
	best := map[FS]*part{}
	for _, p := range b.onDisk {
		if b.spaces[p.fs] != nil && (best[p.fs] == nil || p.betterToAsk(best[p.fs])) {
			best[p.fs] = p
		}
	}
	for _, fs := range slices.Sorted(maps.Keys(best)) {
		out = append(out, question{path: best[fs].path, fs: fs, key: best[fs].key})
	}
	return out
}

// betterToAsk says whether p's path is more likely to still exist in a moment than q's.
func (p *part) betterToAsk(q *part) bool {
	if good := p.problem == "" && !p.lost; good != (q.problem == "" && !q.lost) {
		return good
	}
	return len(p.path) < len(q.path)
}

// answer processes the answer to a question.
func (b *book) answer(q question, got Space, err error, now time.Time) {
	b.hinted = b.hinted && b.opt.Resting != nil && b.opt.Resting()
	if q.fs == "" {
		b.answerPlace(q, got, err, now)
		return
	}
	s := b.spaces[q.fs]
	switch {
	case s == nil:
	case err != nil:
		s.problem = err.Error()
		if p := b.parts[q.key]; p != nil && p.path == q.path && errors.Is(err, fs.ErrNotExist) {
			p.isGone(err, now)
			b.asked = time.Time{} // another path is asked about next
		}
	case got.FS != q.fs: // something else is mounted there now
		for _, p := range b.parts {
			if p.fs == q.fs && p.path != "" {
				p.lost, p.placeAsked = true, time.Time{}
			}
		}
	default:
		s.problem = ""
		b.noteSpace(got)
		b.weigh(got.FS)
	}
}

// overdraft is by how many bytes parts may exceed the usage of their filesystem before they are
// measured again.
const overdraft = 1 << 20

// weigh checks whether a filesystem is overdrawn. Then a measurement was disturbed, for instance by
// a file that was renamed during a walk and counted twice, or has been deleted since. Files that
// share extents have the same effect, so the next measurements come sooner only until they have
// found nothing.
func (b *book) weigh(fs FS) {
	s := b.spaces[fs]
	held, speed := b.addUp(fs)
	b.suspectAll(fs, s.last.UsedBytes-held, speed)
	before := s.overdrawn
	s.overdrawn = held > s.last.UsedBytes+overdraft
	if before && !s.overdrawn {
		for _, p := range b.parts {
			if p.fs == fs {
				p.doubt = b.opt.HotEvery
			}
		}
	}
}

// addUp returns the bytes that parts hold on a filesystem, and how fast those change. It notes the rest.
func (b *book) addUp(fs FS) (held int64, speed float64) {
	s, inodes := b.spaces[fs], int64(0)
	for _, p := range b.sorted {
		if p.fs == fs && p.figure != nil {
			held, inodes = held+p.figure.Bytes, inodes+p.figure.Inodes
			if p.moving {
				speed += math.Abs(p.growth)
			}
		}
	}
	if s.rest.bytes = s.last.UsedBytes - held + b.found[fs].bytes; s.last.UsedInodes != nil {
		s.rest.inodes = *s.last.UsedInodes - inodes + b.found[fs].inodes
	}
	return held, speed
}

// unexplained is by how many bytes the usage without an owner may change before all parts are
// suspects again.
const unexplained = 4 << 20

// suspectAll ends the long pauses of a filesystem's parts if its usage without an owner has changed
// by more than known writers, at their speed, explain. Some writes give no hint: those of a process
// that has ended, as after an exec, and those of the runtime.
func (b *book) suspectAll(fs FS, unowned int64, speed float64) {
	s := b.spaces[fs]
	lag := 2 * max(b.opt.HotEvery, b.opt.Period).Seconds()
	if math.Abs(float64(unowned-s.unowned)) < unexplained+speed*lag {
		return
	}
	s.unowned = unowned
	for _, p := range b.onDisk {
		if p.fs == fs && p.problem == "" {
			p.interval = min(p.interval, b.opt.SuspectEvery)
		}
	}
}

func (b *book) answerPlace(q question, got Space, err error, now time.Time) {
	p := b.parts[q.key]
	if p == nil || p.path != q.path {
		return
	}
	p.placeAsked = now
	switch {
	case errors.Is(err, fs.ErrNotExist):
		p.isGone(err, now)
		return
	case err != nil:
		p.problem = err.Error()
		return
	}
	if p.gone || p.fs != "" && p.fs != got.FS {
		p.stale, p.interval = true, b.opt.SuspectEvery // the path is another folder now
	}
	moved := p.fs != "" && p.fs != got.FS
	p.lost, p.gone, p.fs, p.problem = false, false, got.FS, ""
	b.noteSpace(got)
	if moved {
		b.forgetSpaces()
	}
}

// isGone notes that a part's folder does not exist.
func (p *part) isGone(err error, now time.Time) {
	p.lost, p.gone, p.placeAsked = true, true, now
	p.problem = err.Error()
	if p.figure != nil {
		p.problem = "the folder does not exist: " + p.problem
	}
}

// noteSpace stores the usage of a filesystem.
func (b *book) noteSpace(got Space) {
	s := b.spaces[got.FS]
	if s == nil {
		// Figures from before a restart are still valid if the usage has not changed since.
		// Otherwise the time before is unknown.
		s = &space{last: got, changed: got.At}
		if kept, ok := b.keptSpaces[got.FS]; ok && kept.Space.sameUse(got) {
			s.changed = kept.Changed
		}
		delete(b.keptSpaces, got.FS)
		b.spaces[got.FS] = s
		b.addUp(got.FS)
		return
	}
	if !s.last.sameUse(got) {
		s.changed = got.At
	}
	s.last = got
}

// sameUse says whether s and t have the same usage.
func (s Space) sameUse(t Space) bool {
	return s.UsedBytes == t.UsedBytes && equalInodes(s.UsedInodes, t.UsedInodes)
}

func equalInodes(a, b *int64) bool {
	if a == nil || b == nil {
		return a == b
	}
	return *a == *b
}

// gateOpen says whether something may have changed on a part's filesystem since the part was last
// measured completely. Updating a figure closes no gate.
func (b *book) gateOpen(p *part) bool {
	s := b.spaces[p.fs]
	return s != nil && s.changedSince(p)
}

func (s *space) changedSince(p *part) bool {
	return p.figure == nil || !s.changed.Before(p.figure.ProvenAt())
}

// unmoved is until when a part's figure is known to be still valid.
func (b *book) unmoved(p *part) time.Time {
	switch s := b.spaces[p.fs]; {
	case p.figure == nil:
		return time.Time{}
	case p.path == "" || s == nil || p.stale || p.lost || b.gateOpen(p) || s.last.At.Before(p.figure.Finished):
		return p.figure.Finished
	default:
		return s.last.At
	}
}
