package sim

import (
	"cmp"
	"slices"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
)

// roomFor makes room before a pod's pull begins, and returns what happens to the pull now; pullDone
// lets it pass. The estimate is exact.
func (n *node) roomFor(p *pod, img *image) pullState {
	if n.cleave == nil || !n.world.Cleave.RoomBeforePull || p.pulls == img || n.cleaveAway() || n.faulty(MissingStats, "") {
		return pullDone
	}
	k, on := n.cleave.decider, n.imagefs()
	if n.cleave.answer != nil {
		return pullGoesOn // cleave is deleting
	}
	p.pulls = img
	var all []*image
	for _, other := range n.pods {
		if i := other.pulls; i != nil && !i.here && !slices.Contains(all, i) {
			all = append(all, i)
		}
	}
	coming, _ := on.onItsWay()
	layout := n.detected(k).WithThirdDisk()
	room := on.free() + coming - engine.PullLine(k.config.Thresholds, engine.ImageFSAvailable, layout, n.summary(k).Observe())
	need := n.missing(all...) - room
	if need <= 0 || n.missing(img) == 0 || room >= int64(len(all))*engine.AmpleBytes {
		return pullDone
	}
	n.makeRoom(need)
	if p.retry = n.now + k.busy; k.busy > 0 {
		return pullGoesOn
	}
	return pullDone
}

// makeRoom deletes on imagefs for a pull, and says whether there was anything to delete.
func (n *node) makeRoom(need int64) (some bool) {
	k, on := n.cleave.decider, n.imagefs()
	k.busy = 0
	var kinds []engine.Reclaim
	if n.containerfs() == on {
		kinds = append(kinds, engine.DeadContainers)
	}
	if kinds = append(kinds, engine.UnusedImages); n.nodefs() == on {
		kinds = append(kinds, engine.OldLogs)
	}
	left := need
	for _, kind := range kinds {
		if left > 0 {
			left -= n.remove(k, n.plan(k, control.Target{Kind: kind, Signal: engine.ImageFSAvailable, NeedBytes: left, Urgency: control.Pressure}), on)
		}
	}
	return left < need
}

// guard refuses a pull that can't fit, and cancels the largest one if pulls take their disk to
// [engine.PullStop] and nothing is left to delete. The estimate is exact.
func (n *node) guard(p *pod, img *image) pullState {
	if n.cleave == nil || n.cleaveAway() || n.faulty(MissingStats, "") || p.engine.Critical() {
		return pullDone
	}
	on := n.imagefs()
	hard, highest, margin := n.pullLines()
	if highest == 0 && on != n.containerfs() && on != n.nodefs() {
		return pullDone // no pod suffers
	}
	line := func(found int64) int64 { return engine.PullStop(hard, highest, margin, found) }
	room := func(found int64) int64 { return found - line(found) }
	if img.partial.bytes == 0 {
		img.found, img.before = on.free(), 0
		found := on.free()
		for _, other := range n.running() {
			found = max(found, other.found)
		}
		if need := max(n.missing(img), img.tooLittle+img.tooLittle/10); need > room(found) && need > room(found+n.reclaimable()) {
			return n.refuse(img, need)
		}
	}
	img.found = max(img.found, on.free())
	left := on.free() - line(img.found)
	if left >= min(n.missing(img), n.world.PullBytesPerSecond/ticksPerSecond) {
		return pullDone
	}
	var written int64
	for _, other := range n.running() {
		if written += other.partial.bytes - other.before; other.partial.bytes+n.missing(other) > img.partial.bytes+n.missing(img) {
			return pullDone
		}
	}
	if written*blameShare < img.found-on.free() { // others fill the disk
		img.found, img.before = on.free(), img.partial.bytes
		return pullDone
	}
	if coming, _ := on.onItsWay(); on.free() >= line(img.found)/2 && (n.cleave.answer != nil || coming > 0 || n.makeRoom(margin/2)) {
		return pullDone
	}
	img.tooLittle = img.partial.bytes + max(0, left)
	img.partial.clear(n.now)
	return n.refuse(img, img.tooLittle)
}

// blameShare says that pulls fill a disk if they have written a third of what it has lost.
const blameShare = 3

func (n *node) refuse(img *image, need int64) pullState {
	n.event(Event{By: n.cleave.name, What: PullRefused, Subject: img.spec.Name, Bytes: need})
	return pullFailed
}

// pullLines are the kubelet's highest hard threshold on imagefs, its highest of all, and the margin there.
func (n *node) pullLines() (hard, highest, margin int64) {
	k, on := n.cleave.decider, n.imagefs()
	for _, t := range n.world.Kubelet.Config.Thresholds {
		if t.Signal.Resource() == engine.EphemeralStorage && n.diskOf(k, t.Signal) == on {
			at := t.Value.Of(on.spec.CapacityBytes)
			highest = max(highest, at.Value())
		}
	}
	margin, _ = engine.Line(nil, engine.ImageFSAvailable, engine.Single, engine.Observations{engine.ImageFSAvailable: {Capacity: on.spec.CapacityBytes}})
	return n.costs.disks[n.world.Image].line[0], highest, margin
}

// running are the images that are partly downloaded.
func (n *node) running() (list []*image) {
	for _, img := range n.images {
		if img.partial.bytes > 0 {
			list = append(list, img)
		}
	}
	return list
}

// reclaimable is what cleave could delete on imagefs, and what is on its way back.
func (n *node) reclaimable() int64 {
	k, on := n.cleave.decider, n.imagefs()
	items := n.imageChoice(k, garbage.Everything).Items()
	if n.containerfs() == on {
		items = append(items, n.containerChoice(k, true).Items()...)
	}
	if n.nodefs() == on {
		items = append(items, record.LogChoice{Rotated: n.rotatedLogs(), NeedBytes: garbage.Everything}.Items()...)
	}
	bytes, _ := on.onItsWay()
	for _, i := range items {
		bytes += *cmp.Or(i.ExpectedBytes, new(int64))
	}
	return bytes
}

// missing is what the pulls of some images have yet to write.
func (n *node) missing(images ...*image) (bytes int64) {
	counted := map[string]bool{}
	for _, img := range images {
		bytes -= img.partial.bytes
		for _, l := range img.spec.Layers {
			if have := n.layers[l.ID]; !counted[l.ID] && (have == nil || have.images == 0) {
				counted[l.ID] = true
				bytes += l.Bytes
			}
		}
	}
	return max(0, bytes)
}
