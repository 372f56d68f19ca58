package sim

import (
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine"
)

// An evicted pod is innocent if it grew by less than a share of the shortage, counted from some
// time before it began, and if evicting it was pointless: the shortage stayed, or another pod was
// evicted for it soon after.
const (
	innocentShare = 20 // a twentieth
	innocentFrom  = 10 * time.Minute
	inVainFor     = 5 * time.Minute
	historyPeriod = time.Minute
)

// The harm of an eviction and of a rejection, beside the time in which the pod does not run.
const evictionHarm, rejectionHarm = 2 * time.Minute, 30 * time.Second

// costs adds up the costs of a play.
type costs struct {
	disks     []diskCosts // by the number of the filesystem
	evictions []thresholdEviction
	// gone are the bytes freed by deleted images.
	gone map[*image]int64
}

// diskCosts are the costs on one filesystem.
type diskCosts struct {
	// line is what has to be available for the kubelet's hard thresholds.
	line [2]int64 // bytes, inodes
	// since is when the available amount fell below line; < 0 while enough is available.
	since [2]int64
	// deleted are the bytes of deleted images that were not pulled again; needed is the most that
	// had to be deleted.
	deleted, needed int64
}

// thresholdEviction is a pod that was evicted for a threshold.
type thresholdEviction struct {
	on   int // number of the filesystem
	unit int // 0 for bytes, 1 for inodes
	at   int64
	// small says that the pod grew by next to nothing.
	small, settled bool
}

// grown is a pod's usage at one time.
type grown struct {
	at  int64
	had [2][2]int64 // nodefs, containerfs; bytes, inodes
}

func newCosts(n *node) costs {
	c := costs{disks: make([]diskCosts, len(n.disks)), gone: map[*image]int64{}}
	for i := range c.disks {
		c.disks[i].since = [2]int64{-1, -1}
	}
	for _, l := range linesOf(n.world) {
		if l.grace == 0 {
			c.disks[l.disk].line[l.unit] = max(c.disks[l.disk].line[l.unit], l.wanted)
		}
	}
	return c
}

// look notes shortages, and once a minute each pod's usage.
func (c *costs) look(n *node) {
	if n.now%ticks(runtimeScan) != 0 {
		return
	}
	for i, d := range n.disks {
		own := &c.disks[i]
		for unit, free := range [2]int64{d.free(), d.freeInodes()} {
			switch {
			case free >= own.line[unit]:
				own.since[unit] = -1
			case own.since[unit] < 0:
				own.since[unit] = n.now
			}
		}
		c.need(n, i)
	}
	for i := range c.evictions {
		if s := &c.evictions[i]; !s.settled && n.now-s.at >= ticks(inVainFor) {
			s.settled = true
			since := c.disks[s.on].since[s.unit]
			stayed := since >= 0 && since <= s.at+ticks(runtimeScan)
			if s.small && (stayed || c.another(i)) {
				n.result.Costs.Innocent++
			}
		}
	}
	if n.now%ticks(historyPeriod) == 0 {
		for _, p := range n.pods {
			p.history = append(p.history, grown{at: n.now, had: n.usageOf(p)})
		}
	}
}

// another says whether one more pod was evicted for the same threshold soon after.
func (c *costs) another(i int) bool {
	s := &c.evictions[i]
	return slices.ContainsFunc(c.evictions[i+1:], func(next thresholdEviction) bool {
		return next.on == s.on && next.unit == s.unit && next.at-s.at <= ticks(inVainFor)
	})
}

// need notes how much had to be deleted from a disk by now.
func (c *costs) need(n *node, i int) {
	own := &c.disks[i]
	coming, _ := n.disks[i].onItsWay()
	own.needed = max(own.needed, own.line[0]-(n.disks[i].free()+coming-own.deleted))
}

// settle completes the costs at the end.
func (c *costs) settle(n *node) {
	for i := range c.disks {
		c.need(n, i)
		n.result.Costs.BeyondNeedBytes += max(0, c.disks[i].deleted-c.disks[i].needed)
	}
	for i := range c.evictions {
		if s := &c.evictions[i]; !s.settled && s.small && (c.disks[s.on].since[s.unit] >= 0 || c.another(i)) {
			n.result.Costs.Innocent++
		}
	}
}

// deletedImage notes an image that was deleted to make room.
func (c *costs) deletedImage(n *node, img *image, bytes int64) {
	c.need(n, n.world.Image)
	c.gone[img] = bytes
	c.disks[n.world.Image].deleted += bytes
	n.result.Costs.DeletedBytes += bytes
}

// pulled notes that a deleted image was pulled again.
func (c *costs) pulled(n *node, img *image) {
	bytes, before := c.gone[img]
	if !before {
		return
	}
	delete(c.gone, img)
	c.disks[n.world.Image].deleted -= bytes
	n.result.Costs.BeyondNeedBytes += bytes
	n.result.Costs.PulledAgain++
}

// evicted notes a pod that is evicted for a threshold. An eviction for a pod's own limit is no cost
// of a shortage.
func (c *costs) evicted(n *node, p *pod, on *disk, e engine.Eviction) {
	unit := 0
	switch engine.Signal(e.Cause).Resource() {
	case engine.EphemeralStorage:
	case engine.Inodes:
		unit = 1
	default:
		return
	}
	n.result.Costs.Evicted++
	p.result.ForThreshold++
	p.result.Harm += evictionHarm + p.lostWork(n.now)
	s := thresholdEviction{on: slices.Index(n.disks, on), unit: unit, at: n.now}
	from := n.now
	if since := c.disks[s.on].since[unit]; since >= 0 {
		from = since
	}
	var before grown
	for _, h := range p.history {
		if h.at <= from-ticks(innocentFrom) {
			before = h
		}
	}
	now := n.usageOf(p)
	grew := now[0][unit] - before.had[0][unit]
	if on == n.containerfs() && on != n.nodefs() {
		grew = now[1][unit] - before.had[1][unit]
	}
	s.small = innocentShare*grew < e.Limit.Value()-e.Available
	c.evictions = append(c.evictions, s)
}

// lostWork is how long a job has run: a pod without an owner that ends by itself.
func (p *pod) lostWork(now int64) (lost time.Duration) {
	for i := range p.running {
		if p.engine.Owner == "" && i.exitsAt >= 0 && i.spec.RestartsAfter == nil {
			lost = max(lost, time.Duration(now-i.created)*Tick)
		}
	}
	return lost
}

// suffer adds some ticks to the harm of the pods that wait to run, or run on a full disk.
func (n *node) suffer(many int64) {
	full := n.nodefs().full() || n.containerfs().full()
	for _, p := range n.pods {
		if full || p.starting {
			p.result.Harm += time.Duration(many) * Tick
		}
	}
	for _, c := range n.coming {
		if c.recreate {
			n.byName[c.spec.Spec.Name].Harm += time.Duration(many) * Tick
		}
	}
}

// usageOf is what a pod uses and has written on nodefs and containerfs, including what stays there
// after its eviction.
func (n *node) usageOf(p *pod) (sum [2][2]int64) {
	layers := 1
	if n.containerfs() == n.nodefs() {
		layers = 0
	}
	for _, v := range p.volumes {
		sum[0][0] += v.bytes + v.hiddenBytes
		sum[0][1] += v.inodes
	}
	for i := range p.running {
		sum[layers][0] += i.layer.bytes + i.layer.hiddenBytes
		sum[layers][1] += i.layer.inodes
		sum[0][0] += i.logBytes()
	}
	return sum
}
