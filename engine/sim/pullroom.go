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
// lets it pass. As in the lab, half of a layer's bytes are its download. The estimate is exact.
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
	k.busy = 0
	lacks := n.missing(img)/2 - on.free() - coming
	if n.containerfs() == on {
		freed := n.removeContainers(k, n.containerChoice(k, true).Items(), on)
		need, lacks = need-freed, lacks-freed
	}
	kinds, items := []engine.Reclaim{engine.UnusedImages}, n.imageChoice(k, garbage.Everything).Items()
	if n.nodefs() == on {
		kinds, items = append(kinds, engine.OldLogs), append(items, record.LogChoice{Rotated: n.rotatedLogs(), NeedBytes: garbage.Everything}.Items()...)
	}
	for _, i := range items {
		lacks -= *cmp.Or(i.ExpectedBytes, new(int64))
	}
	if lacks > 0 {
		n.event(Event{By: k.name, What: PullRefused, Subject: img.spec.Name, Bytes: lacks})
		return pullFailed
	}
	for _, kind := range kinds {
		if need > 0 {
			need -= n.remove(k, n.plan(k, control.Target{Kind: kind, Signal: engine.ImageFSAvailable, NeedBytes: need, Urgency: control.Pressure}), on)
		}
	}
	if p.retry = n.now + k.busy; k.busy > 0 {
		return pullGoesOn
	}
	return pullDone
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
