package node

import (
	"maps"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/fsstats/index"
)

// inheritFor is how far back a pod takes over the growth of its workload's ended pods.
const inheritFor = time.Hour

// lasting keeps count of what pods have added to hostPaths and local volumes. Data that merely gets an owner is no growth:
// a count rises by no more than was seen to be added, and falls with all that is deleted.
type lasting struct {
	last map[entryOn]lastingEntry
	// pods are by UID, workloads by name.
	pods      map[nameOn]podCount
	workloads map[nameOn]workloadCount
}

type entryOn struct {
	key index.Key
	fs  index.FS
}

type nameOn struct {
	name string
	fs   index.FS
}

// lastingEntry is an entry as of the last ledger.
type lastingEntry struct {
	pod, workload nameOn
	has, written  amount
	volume        bool
	// since is when it got its owner; current says that it has a complete figure from after that.
	since   time.Time
	current bool
}

type podCount struct {
	added    amount
	workload nameOn
}

// workloadCount has the sum of a workload's changes, and the lowest that it was in each minute with a change.
type workloadCount struct {
	added amount
	lows  []sighting
}

// change is by how much some entries have grown between two ledgers, and how much was seen to be added to them.
type change struct{ net, written amount }

func (c change) proved() amount { return c.net.atMost(c.written) }

// changes compares a ledger with the last one, for each pod and each workload.
func (a *lasting) changes(l Ledger, now time.Time) map[nameOn]change {
	out, before := map[nameOn]change{}, a.last
	count := func(e lastingEntry, net, written amount) {
		for _, who := range []nameOn{e.pod, e.workload} {
			out[who] = change{out[who].net.plus(net), out[who].written.plus(written.atLeast(amount{}))}
		}
	}
	a.last = map[entryOn]lastingEntry{}
	for _, e := range l.where((*Entry).lasts) {
		key, t := entryOn{e.Key, e.FS}, e.total()
		is := lastingEntry{
			pod: nameOn{e.Owner.UID, e.FS}, workload: nameOn{e.workload, e.FS}, since: now,
			has: t.amount(), written: e.written, volume: e.Class == ClassLocal,
		}
		was := before[key]
		if was.pod == is.pod {
			is.since = was.since
		} else {
			was.current = false
		}
		if is.current = !t.AtLeast() && (was.current || !t.Oldest.Before(is.since)); !is.volume {
			count(is, is.has, is.written.minus(was.written))
		} else if is.current && was.current {
			count(is, is.has.minus(was.has), is.has.minus(was.has))
		}
		a.last[key] = is
	}
	for _, was := range before {
		if !was.volume {
			count(was, amount{}.minus(was.has), amount{})
		}
	}
	return out
}

// update brings the counts up to a new ledger, and writes each pod's into the first of its entries on that filesystem.
func (a *lasting) update(l Ledger, runs func(uid string) bool, now time.Time) {
	if a.pods == nil {
		a.pods, a.workloads = map[nameOn]podCount{}, map[nameOn]workloadCount{}
	}
	changes, siblings, done := a.changes(l, now), map[nameOn]int{}, map[nameOn]bool{}
	maps.DeleteFunc(a.pods, func(pod nameOn, _ podCount) bool { return !runs(pod.name) })
	for _, p := range a.pods {
		siblings[p.workload]++
	}
	for name, w := range a.workloads {
		w.lows = slices.DeleteFunc(w.lows, func(s sighting) bool { return now.Sub(s.at) > inheritFor })
		if a.workloads[name] = w; len(w.lows) == 0 {
			delete(a.workloads, name)
		}
	}
	for i := range l {
		e := &l[i]
		pod, workload := nameOn{e.Owner.UID, e.FS}, nameOn{e.workload, e.FS}
		if !e.lasts() || e.Part.Gone {
			continue
		}
		if _, known := a.workloads[workload]; !known && e.workload != "" {
			a.workloads[workload] = workloadCount{}
		}
		p, known := a.pods[pod]
		grown := changes[pod].proved()
		if done[pod] || !runs(pod.name) || !known && grown.atLeast(amount{}) == (amount{}) {
			continue
		}
		if !known {
			if siblings[workload]++; siblings[workload] == 1 {
				p.added = a.workloads[workload].grown()
			}
		}
		if e.workload != "" && siblings[workload] == 1 { // it may delete what its predecessors left
			grown = grown.atMost(changes[workload].proved())
		}
		e.added = p.added.plus(grown).atLeast(amount{})
		a.pods[pod], done[pod] = podCount{e.added, workload}, true
	}
	for pod, p := range a.pods {
		if !done[pod] { // it has no entry, and begins anew with its next
			a.pods[pod] = podCount{workload: p.workload}
		}
	}
	for name, w := range a.workloads {
		a.workloads[name] = w.with(changes[name].proved(), now)
	}
}

func (w workloadCount) with(grown amount, now time.Time) workloadCount {
	if grown == (amount{}) {
		return w
	}
	if len(w.lows) == 0 || now.Sub(w.lows[len(w.lows)-1].at) >= time.Minute {
		w.lows = append(w.lows, sighting{amount: w.added, at: now})
	}
	low := &w.lows[len(w.lows)-1]
	w.added = w.added.plus(grown)
	low.amount = low.atMost(w.added)
	return w
}

// grown is how far the count is above its lowest.
func (w workloadCount) grown() (most amount) {
	for _, low := range w.lows {
		most = most.atLeast(w.added.minus(low.amount))
	}
	return most
}
