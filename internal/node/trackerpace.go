package node

import "time"

const (
	// traceRound is how long one trace lasts. Traces go on for traceFor after growth that nothing
	// explains, and while known writers go on there is one every traceEvery: others may have joined.
	traceRound, traceFor, traceEvery = time.Second, 4 * time.Second, 30 * time.Second
	// staleFor is how long after a trace the next one waits for known files to be measured.
	staleFor = 10 * time.Second
	// calmAfter is how long a disk has to stay the same for its tracker to rest. It then measures
	// every restingEvery.
	calmAfter, restingEvery = 5 * time.Second, time.Minute
	// searchAfter is how long growth has to stay unexplained before open files are
	// searched for it, searchEvery the shortest time between two such searches.
	searchAfter, searchEvery = 2 * time.Second, 10 * time.Second
	// measureRest and searchRest are the pauses after that work, as multiples of its processor time.
	// With the traces that is less than a twentieth of a core. calmRest is the pause after measuring a
	// disk that does not change.
	measureRest, searchRest, calmRest = 80, 100, 5000
	// emptyBytes is the mean size below which new files count as empty.
	emptyBytes = 512
)

// pace decides when a tracker traces writes and searches open files: when there is usage that known writers don't explain.
type pace struct {
	// moved is the last usage that differed from the one before.
	moved   amount
	movedAt time.Time
	// recent is the unexplained usage in the last steps, the newest last.
	recent []amount

	// traced is the unexplained usage that has caused the last traces.
	traced               amount
	tracedAt, traceUntil time.Time
	// emptyFiles says that it had grown by inodes, with hardly any bytes.
	emptyFiles bool

	// searched is what the last search left unexplained; unexplainedAt is since when there is more.
	searched                  amount
	unexplainedAt, nextSearch time.Time
}

// keepTracing has traces go on at least until then.
func (p *pace) keepTracing(until time.Time) {
	if until.After(p.traceUntil) {
		p.traceUntil = until
	}
}

// note takes the figures of a step, and says whether unexplained usage has risen by enough for new traces. measured says that
// all known files were just measured: otherwise what their writers add looks unexplained, too.
func (p *pace) note(now time.Time, usage, unexplained, step amount, measured bool) (risen bool) {
	if usage.differs(p.moved, step) {
		p.moved, p.movedAt = usage, now
	}
	p.followDown(unexplained)
	if risen = unexplained.exceeds(p.traced, step) && (measured || now.Sub(p.tracedAt) >= staleFor); risen {
		grown := unexplained.minus(p.traced)
		p.traced, p.emptyFiles = unexplained, grown.inodes >= step.inodes && grown.bytes < grown.inodes*emptyBytes
		p.keepTracing(now.Add(traceFor))
	}
	if !unexplained.exceeds(p.searched, step) {
		p.unexplainedAt = time.Time{}
	} else if p.unexplainedAt.IsZero() && measured {
		p.unexplainedAt = now
	}
	return risen
}

// followDown lowers the marks to the most that was unexplained in the last steps: freed space must not hide the
// next writer. A shorter dip is only the index catching up.
func (p *pace) followDown(unexplained amount) {
	const steps = 3
	if p.recent = append(p.recent, unexplained); len(p.recent) < steps {
		return
	}
	for _, earlier := range p.recent {
		unexplained = unexplained.atLeast(earlier)
	}
	p.traced, p.searched, p.recent = p.traced.atMost(unexplained), p.searched.atMost(unexplained), p.recent[1:]
}

// noteRestored lowers the marks by what saved writers explain, which would else hide the next writer.
func (p *pace) noteRestored(explained amount) {
	p.traced, p.searched = p.traced.minus(explained), p.searched.minus(explained)
}

// searchOverdue says that traces have had their time to explain a rise.
func (p *pace) searchOverdue(now time.Time) bool {
	return !p.unexplainedAt.IsZero() && now.Sub(p.unexplainedAt) >= searchAfter
}

// noteSearch notes the end of a search, its processor time, and what it has left unexplained.
func (p *pace) noteSearch(ended time.Time, cost time.Duration, unexplained amount) {
	p.searched, p.unexplainedAt, p.nextSearch = unexplained, time.Time{}, ended.Add(max(searchEvery, searchRest*cost))
}

// next says whether a step ends with a trace, and whether another step follows.
func (p *pace) next(now time.Time, unexplained amount, measured bool) (trace, more bool) {
	moving := now.Sub(p.movedAt) < calmAfter
	if trace = now.Before(p.traceUntil) || moving && now.Sub(p.tracedAt) >= traceEvery; trace {
		p.tracedAt = now
	}
	if more = trace || moving || !measured || !p.unexplainedAt.IsZero(); !more {
		p.traced, p.searched = unexplained, unexplained // from now on a smaller rise counts, too
	}
	return trace, more
}

// measureBudget limits the processor time that a tracker spends on measuring known files.
type measureBudget struct {
	// nextAll is when all of them may be measured again, nextActive when those in active folders may.
	nextAll, nextActive time.Time
	// cost is that of the last measurement of all.
	cost time.Duration
}

// allows says what may be measured now. During a long rest that is the active folders: many files of one writer must not hide
// the next one.
func (b *measureBudget) allows(now time.Time) (all, active bool) {
	rest := b.nextAll.Sub(now)
	return rest <= 0, rest >= 2*traceRound && !now.Before(b.nextActive)
}

// spend notes a measurement that has just ended.
func (b *measureBudget) spend(now time.Time, cost time.Duration, all bool) {
	if next := now.Add(measureRest * cost); all {
		b.cost, b.nextAll = cost, next
	} else {
		b.nextActive = next
	}
}
