package index

import (
	"cmp"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/fsstats/walk"
)

// reason is why a part is measured, most urgent first.
type reason int

const (
	first       reason = iota // it has no valid figure
	urgent                    // see [Index.Hurry]
	urgentLarge               // the same for a tree of more than urgentTree inodes
	updating                  // its owner may have written something, and its tree is remembered
	hot                       // its owner may have written something
	suspect                   // something has changed on its filesystem
	refresh                   // its figure is getting old
)

// Shares of CorePercent, and what first figures may use instead of it. Updating figures is paid for
// from hotShare, and measuring small trees during the pause after a large one from expressShare.
const (
	hotShare      = 0.87
	expressShare  = 0.05
	updatingShare = 0.75
	suspectShare  = 0.08
	firstPercent  = 25.0
)

// Urgent measurements of trees of up to urgentTree inodes, and those of larger ones, may each take urgentBurst of
// processor time at once, and in the long run urgentShare of CorePercent on top of all else.
const (
	urgentTree  = 5000
	urgentBurst = 2 * time.Second
	urgentShare = 0.5
	// choiceCost is the processor time, for each part of the index, of choosing one to measure.
	choiceCost = 200 * time.Nanosecond
)

func (r reason) isUrgent() bool { return r == urgent || r == urgentLarge }

// smallTree is the most inodes of a tree that costs next to nothing. Logs, and most writable layers, have fewer.
const smallTree = 200

// sizeOf is the order of magnitude of a tree: 0 for up to urgentTree inodes, and one more for each factor of ten. A
// measurement waits only for others of its size, and those of size 0 not for the pause after a larger one either.
func sizeOf(inodes int64) (size int) {
	for ; inodes > urgentTree; inodes = (inodes + 9) / 10 {
		size++
	}
	return size
}

// fewReads is after how many a first measurement counts as that of a larger tree. With limited reads it would take seconds to count
// urgentTree inodes.
const fewReads = 20

// size is that of a part's tree, as far as it is known.
func (p *part) size() int {
	var inodes int64
	if p.figure != nil {
		inodes = p.figure.Inodes
	}
	for why, m := range p.running {
		if inodes = max(inodes, m.counted.Inodes.Load()); why == first && m.reads >= fewReads {
			inodes = max(inodes, urgentTree+1)
		}
	}
	return sizeOf(inodes)
}

// entryCost is the processor time for checking an inode in memory, for measurements that don't know
// their cost.
const entryCost = 2 * time.Microsecond

// job is a measurement.
type job struct {
	subject Subject
	why     reason
	fs      FS
	// express says that it began during the pause for its reason.
	express bool
	// writes is the owner's count when the job began.
	writes uint64
	// rest is that of its filesystem then.
	rest amount
	// memory is the memory to update from, figure the previous figure.
	memory Memory
	figure Figure
	// queue are the parts that are due next in its lane. follows says that it was in the queue of another job.
	queue   []urgency
	follows bool
}

// urgency is the result of due for a part.
type urgency struct {
	part *part
	why  reason
	at   time.Time // from when on
}

// due says why, and from when on, a part has to be measured.
func (b *book) due(p *part) (urgency, bool) {
	s := b.spaces[p.fs]
	if p.path == "" || p.gone || s == nil {
		return urgency{}, false
	}
	if p.figure == nil || p.stale {
		at := time.Time{}
		if p.problem != "" { // don't retry at once
			at = p.tried.Add(p.interval)
		}
		return urgency{p, first, at}, true
	}
	switch wrote := p.owner.known && p.owner.writes > p.writes; {
	case !s.changedSince(p):
		return b.old(p), true
	case wrote && p.memory != nil:
		return urgency{p, hot, p.tried.Add(b.proveAfter(p))}, true
	case wrote:
		return urgency{p, hot, p.tried.Add(b.opt.HotEvery)}, true
	case s.overdrawn:
		return urgency{p, suspect, p.tried.Add(min(p.doubt, p.interval))}, true
	}
	return urgency{p, suspect, p.tried.Add(p.interval)}, true
}

// proofRest is the time between two measurements of a part whose figure is updated in between, as a
// multiple of what one costs.
const proofRest = 150

// proveAfter is that time: a large tree waits up to twice as long as a small one.
func (b *book) proveAfter(p *part) time.Duration {
	return min(max(proofRest*p.cost, b.opt.ProveEvery), 2*b.opt.ProveEvery)
}

// behind says from when on a figure has to be updated. ok is false if it does not have to be.
func (b *book) behind(p *part) (u urgency, ok bool) {
	switch {
	case p.memory == nil || p.stale:
		return urgency{}, false
	case p.moving: // it needs no hint, and is early enough that the figure never gets HotEvery old
		return urgency{p, updating, p.updated.Add(b.opt.HotEvery * 9 / 10)}, true
	case !p.owner.known || p.owner.writes <= p.seen || b.spaces[p.fs].changed.Before(p.figure.Started):
		return urgency{}, false
	}
	return urgency{p, updating, p.updated.Add(b.opt.HotEvery)}, true
}

// old is the urgency of an ageing figure: half of its time is left for the refresh to reach it.
func (b *book) old(p *part) urgency {
	return urgency{p, refresh, p.tried.Add(b.opt.MaxAge / 2)}
}

// next returns the jobs to start now, and how long there is nothing else to do. On each filesystem
// one part is measured at a time for each reason and size, so that a large tree delays only those of its
// kind. The refresh measures one part at a time on all filesystems together; but a part that takes
// longer than all of them may delays only its own filesystem.
func (b *book) next(now time.Time) (jobs []job, wait time.Duration) {
	wait = b.asked.Add(b.opt.Period).Sub(now)
	busy := map[lane]int{}
	for _, p := range b.onDisk {
		for why, m := range p.running {
			busy[b.laneOf(p, why, now.Sub(m.began))]++
		}
	}
	free := func(u urgency) bool {
		width := 1
		if u.why == first {
			width = max(b.opt.FirstAtOnce, 1)
		}
		return busy[b.laneOf(u.part, u.why, 0)] < width && busy[lane{u.part.fs, u.why, u.part.size()}] < width && !u.part.isMeasured(u.why)
	}
	var due [refresh + 1][]urgency
	consider := func(u urgency) {
		at := u.at
		if rest := b.restFor(u, now); at.Before(rest) {
			at = rest
		}
		switch {
		case !at.After(now):
			due[u.why] = append(due[u.why], u)
		case at.Sub(now) < wait && free(u):
			wait = at.Sub(now)
		}
	}
	for _, p := range b.onDisk {
		u, ok := b.due(p)
		if !ok {
			continue
		}
		consider(u)
		switch {
		case p.hurried.IsZero() || u.why == first:
		case p.figure.Inodes <= urgentTree:
			consider(urgency{p, urgent, p.hurried})
		default:
			consider(urgency{p, urgentLarge, p.hurried})
		}
		if u, ok := b.behind(p); ok {
			consider(u)
		}
		if u.why == suspect { // it may become old while it waits
			consider(b.old(p))
		}
	}
	for _, list := range due {
		for { // until the lanes of all filesystems are busy
			if list = slices.DeleteFunc(list, func(u urgency) bool { return !free(u) }); len(list) == 0 {
				break
			}
			u := slices.MinFunc(list, urgency.compare)
			busy[b.laneOf(u.part, u.why, 0)]++
			j := b.begin(u, now)
			j.queue = b.queueBehind(j, u.part.size(), list)
			jobs = append(jobs, j)
		}
	}
	return jobs, max(wait, time.Millisecond)
}

// queueBehind returns the due parts that may follow a job without a pause. Choosing a part and waking the process for it
// cost more than measuring a small tree.
func (b *book) queueBehind(j job, size int, due []urgency) (queue []urgency) {
	if j.express || b.opt.FirstAtOnce > 0 || j.why != first && j.why != hot && j.why != suspect {
		return nil
	}
	for _, u := range due {
		if u.part.fs == j.fs && u.part.size() == size && u.part.key != j.subject.Key {
			queue = append(queue, u)
		}
	}
	slices.SortFunc(queue, urgency.compare)
	return queue
}

// hasGrown says that a running job has left its lane to another one.
func (b *book) hasGrown(j job) bool {
	p := b.parts[j.subject.Key]
	return j.subject.Progress.Inodes.Load() > urgentTree || p != nil && j.why == first && p.running[first].reads >= fewReads
}

// follow begins the next job in the queue of a finished one, until their pauses add up to a quarter of a Period.
func (b *book) follow(done job, now time.Time) (_ job, ok bool) {
	if b.rest[done.why].Sub(now) >= b.opt.Period/4 {
		return job{}, false
	}
	for i, queued := range done.queue {
		p := queued.part
		if u, ok := b.due(p); ok && u.why == done.why && !u.at.After(now) && b.parts[p.key] == p && p.fs == done.fs && !p.isMeasured(u.why) {
			j := b.begin(u, now)
			j.express, j.follows, j.queue = false, true, done.queue[i+1:]
			return j, true
		}
	}
	return job{}, false
}

// placeWait is how long first measurements wait for the filesystems of all new parts to be known. Without it the
// quickest answer would go first, whatever its rank.
const placeWait = 20 * time.Millisecond

// restFor is until when a measurement has to wait, so that measuring takes no more than its share.
func (b *book) restFor(u urgency, now time.Time) time.Time {
	rest := b.rest[u.why]
	if placed := b.placing.Add(placeWait); u.why == first && placed.After(rest) {
		return placed
	}
	if (u.why == hot || u.why == suspect) && u.part.size() == 0 && rest.Sub(now) > b.opt.Period && b.expressRest.Before(rest) {
		return b.expressRest
	}
	return rest
}

// lane is where one measurement runs at a time, or [Options.FirstAtOnce] first ones.
type lane struct {
	fs   FS
	why  reason
	size int
}

// laneOf is the lane of a measurement that has run for some time.
func (b *book) laneOf(p *part, why reason, took time.Duration) lane {
	if why == refresh && took <= b.opt.MaxAge/4 {
		return lane{why: refresh, size: p.size()}
	}
	return lane{p.fs, why, p.size()}
}

// isMeasured says whether a part is being measured for a reason, or for another one that is as
// quick. During a measurement its figure may be updated.
func (p *part) isMeasured(why reason) bool {
	slow := func(r reason) bool { return r == refresh }
	apart := func(r reason) bool { return r == updating }
	for running := range p.running {
		if running == why || slow(running) == slow(why) && apart(running) == apart(why) {
			return true
		}
	}
	return false
}

// compare orders by urgency; for the same reason, by what is known to matter most.
func (x urgency) compare(y urgency) int {
	c := cmp.Compare(x.why, y.why)
	switch {
	case c != 0:
	case x.why == first:
		c = cmp.Or(cmp.Compare(y.part.owner.rank, x.part.owner.rank), x.at.Compare(y.at))
	case x.why.isUrgent():
		c = cmp.Or(x.at.Compare(y.at), cmp.Compare(x.part.figure.Inodes, y.part.figure.Inodes))
	case x.why == refresh, x.why == updating: // in turn
		c = x.at.Compare(y.at)
	default: // parts that don't grow take turns, whatever their rank: a higher one may be due again after each pause
		c = cmp.Or(cmp.Compare(max(y.part.growth, 0), max(x.part.growth, 0)), x.at.Compare(y.at))
	}
	if c != 0 {
		return c
	}
	return x.part.key.compare(y.part.key)
}

func (b *book) begin(u urgency, now time.Time) job {
	p := u.part
	counted := &walk.Progress{}
	p.running[u.why] = measurement{began: now, counted: counted}
	j := job{
		subject: Subject{Key: p.key, Path: p.path, FS: p.fs, Before: p.figure, Without: p.without, Progress: counted},
		why:     u.why,
		fs:      p.fs,
		express: now.Before(b.rest[u.why]),
		writes:  p.owner.writes,
	}
	if s := b.spaces[p.fs]; s != nil {
		j.rest = s.rest
	}
	switch {
	case u.why == updating:
		j.memory, j.figure = p.memory, *p.figure
	case u.why == hot, p.memory != nil:
		j.subject.RememberFolders = b.roomFor(p, now)
	}
	if u.why == refresh {
		j.subject.EntriesPerSecond = b.refreshPace()
	} else if u.why != updating {
		p.hurried = time.Time{}
	}
	if u.why == first {
		p.stale = false // later changes of its borders set it again
	}
	return j
}

// roomFor is how many directories of a part may be remembered. The memory of trees that have not
// been written for long is dropped.
func (b *book) roomFor(p *part, now time.Time) int {
	room := b.opt.MostFolders
	for _, other := range b.onDisk {
		if other == p || other.memory == nil {
			continue
		}
		if now.Sub(other.updated) > b.opt.SuspectMax && len(other.running) == 0 {
			other.memory = nil
			continue
		}
		room -= other.folders
	}
	return max(room, 0)
}

// refreshPace is how many entries per second it takes to measure all parts in a quarter of MaxAge.
func (b *book) refreshPace() int {
	inodes := int64(0)
	for _, p := range b.onDisk {
		if p.figure != nil {
			inodes += p.figure.Inodes
		}
	}
	quarter := max(b.opt.MaxAge.Seconds()/4, 0.001)
	return max(b.opt.RefreshEntriesPerSecond, int(float64(inodes)/quarter))
}

// drop forgets a cancelled measurement.
func (b *book) drop(j job) {
	if p := b.parts[j.subject.Key]; p != nil {
		delete(p.running, j.why)
	}
}
