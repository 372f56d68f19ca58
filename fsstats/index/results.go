package index

import (
	"cmp"
	"errors"
	"io/fs"
	"slices"
	"time"
)

// finish processes a measurement's result.
func (b *book) finish(r result, now time.Time) {
	p := b.parts[r.job.subject.Key]
	b.charge(r, now)
	if p == nil || p.path != r.job.subject.Path {
		return // the part was removed meanwhile
	}
	delete(p.running, r.job.why)
	if r.job.why == updating {
		b.acceptUpdate(p, r, now)
		return
	}
	if r.err != nil {
		p.problem, p.tried = r.err.Error(), now
		if r.job.why == first && p.figure != nil {
			p.stale = true
		}
		p.slower(b.opt)
		if errors.Is(r.err, fs.ErrNotExist) {
			p.isGone(r.err, now)
		}
		return
	}
	if p.fs != r.job.fs || !slices.Equal(p.without, r.job.subject.Without) {
		p.stale = true // measured, but its borders have changed
	}
	if p.figure != nil && r.figure.ProvenAt().Before(p.figure.ProvenAt()) {
		return // a faster measurement has overtaken the slow one
	}
	b.accept(p, r, now)
}

// acceptUpdate stores an updated figure.
func (b *book) acceptUpdate(p *part, r result, now time.Time) {
	if p.memory == nil || p.memory != r.job.memory {
		return // it was measured meanwhile
	}
	p.updated = now
	if r.err != nil || p.fs != r.job.fs || !slices.Equal(p.without, r.job.subject.Without) {
		p.memory = nil // the next measurement reports a problem if there is one
		return
	}
	b.show(p, r)
	if f := p.figure; f.Bytes != r.job.figure.Bytes || f.Inodes != r.job.figure.Inodes {
		p.growth = growth(r.job.figure, *f)
	}
}

// show makes a result the part's figure, and keeps its memory.
func (b *book) show(p *part, r result) {
	f := r.figure
	if s := b.spaces[p.fs]; s != nil { // until the next answer, by the difference
		explained := b.explains(p, p.fs, f)
		if s.last.UsedInodes == nil {
			explained.inodes = 0
		}
		// A walk may have missed what was written since it began, and an update anything.
		if s.rest = s.rest.minus(explained); r.job.why != updating {
			p.rest = r.job.rest.minus(explained)
		}
	}
	p.moving = p.figure != nil && (f.Bytes != p.figure.Bytes || f.Inodes != p.figure.Inodes)
	p.memory, p.folders, p.seen = f.Memory, 0, r.job.writes
	if p.memory != nil {
		p.folders = p.memory.Folders()
	}
	f.Memory = nil
	p.figure = &f
}

// explains is how much of a change of its filesystem a part's next figure accounts for.
func (b *book) explains(p *part, on FS, f Figure) amount {
	if p.figure == nil && p.initial {
		b.found[on] = amount{b.found[on].bytes + f.Bytes, b.found[on].inodes + f.Inodes}
		return amount{}
	}
	before := cmp.Or(p.figure, &Figure{})
	return amount{f.Bytes - before.Bytes, f.Inodes - before.Inodes}
}

// growth is by how much a figure grew, in bytes per second.
func growth(before, after Figure) float64 {
	return float64(after.Bytes-before.Bytes) / max(after.Finished.Sub(before.Finished).Seconds(), 0.001)
}

// accept replaces a part's figure.
func (b *book) accept(p *part, r result, now time.Time) {
	before, f := p.figure, r.figure
	p.tried, p.writes, p.cost = now, r.job.writes, f.Cost
	if s := b.spaces[p.fs]; s != nil && s.overdrawn && before != nil {
		p.doubt = min(2*p.doubt, b.opt.SuspectMax)
	}
	if f.Partial && before != nil && !before.Partial && f.Bytes <= before.Bytes {
		// A lower bound below the known figure is worth less than that.
		p.problem = "it could only be read in part"
		p.slower(b.opt)
		return
	}
	p.problem = ""
	if f.Partial {
		p.problem = "it could only be read in part"
	}
	b.show(p, r)
	p.updated = now
	switch {
	case before == nil:
	case before.Bytes == f.Bytes && before.Inodes == f.Inodes:
		if p.growth = 0; !r.job.why.isUrgent() {
			p.slower(b.opt)
		}
	case f.Inodes <= smallTree && f.Bytes-before.Bytes >= surge:
		p.growth, p.interval = growth(*before, f), min(b.opt.HotEvery, b.opt.SuspectEvery)
	default:
		p.growth, p.interval = growth(*before, f), min(2*p.interval, b.opt.SuspectEvery)
	}
}

// surge is the growth from which a small tree is measured as often as if its owner had given a hint. The owner of a log
// gives none: the runtime writes it.
const surge = 1 << 20

func (p *part) slower(opt Options) { p.interval = min(2*p.interval, opt.SuspectMax) }

// charge notes the cost of a measurement, and delays the next one for its reason accordingly.
func (b *book) charge(r result, now time.Time) {
	cost := r.figure.Cost
	if cost == 0 {
		took := r.figure.Finished.Sub(r.figure.Started)
		looked := r.looked
		if r.job.why != updating {
			looked += r.figure.Inodes
		}
		cost = min(took, time.Duration(looked)*entryCost+50*time.Microsecond)
	}
	// Of the time since the measurement began, cost may be the given percentage.
	rest := func(percent float64) time.Duration {
		return max(time.Duration(float64(cost)*100/percent)-cost-r.waited, 0)
	}
	percent := b.opt.CorePercent
	b.entries.Update += r.looked
	switch r.job.why {
	case updating:
		b.rest[updating] = now.Add(rest(percent * updatingShare))
		if b.rest[hot].Before(now) {
			b.rest[hot] = now
		}
		b.rest[hot] = b.rest[hot].Add(rest(percent * hotShare))
		return
	case urgent, urgentLarge:
		earning := func(d time.Duration) time.Duration { return time.Duration(float64(d) * 100 / (percent * urgentShare)) }
		cost += time.Duration(len(b.onDisk)) * choiceCost
		b.rest[r.job.why] = now.Add(max(b.rest[r.job.why].Sub(now), -earning(urgentBurst)) + earning(cost))
		b.entries.Suspect += r.figure.Inodes
		return
	case first:
		percent = firstPercent
		if b.entries.First += r.figure.Inodes; b.opt.FirstAtOnce > 0 || sizeOf(r.figure.Inodes) > 0 {
			return // a new pod would wait minutes after a large tree
		}
	case hot:
		percent *= hotShare
		b.entries.Hot += r.figure.Inodes
	case suspect:
		percent *= suspectShare
		b.entries.Suspect += r.figure.Inodes
	case refresh:
		b.entries.Refresh += r.figure.Inodes
		return // it has a pace of its own
	}
	switch why := r.job.why; {
	case r.job.follows && b.rest[why].After(now):
		b.rest[why] = b.rest[why].Add(rest(percent) + cost)
	case !r.job.express:
		b.rest[why] = now.Add(rest(percent))
	case sizeOf(r.figure.Inodes) == 0:
		b.expressRest = now.Add(rest(b.opt.CorePercent * expressShare))
	default: // it is no longer small
		b.rest[why] = b.rest[why].Add(rest(percent))
	}
}

// give stores a figure measured by the caller, and says whether it is new.
func (b *book) give(key Key, fs FS, f Figure) bool {
	p := b.parts[key]
	if p == nil || p.path != "" || p.figure != nil && *p.figure == f && p.fs == fs && p.problem == "" {
		return false
	}
	b.explains(p, fs, f)
	p.fs, p.figure, p.problem = fs, &f, ""
	return true
}
