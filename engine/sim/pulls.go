package sim

import (
	"cmp"
	"slices"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
)

// guard carries out the controller's decisions on a pod's pull; pullDone lets it pass.
func (n *node) guard(p *pod, img *image) pullState {
	if n.cleave == nil || n.cleaveAway() || n.faulty(MissingStats, "") {
		return pullDone
	}
	if img.partial.bytes == 0 && p.pulls != img {
		if state := n.beginPull(p, img); state != pullDone {
			return state
		}
	}
	// A real cleave polls many times in a tick, so the figures are those of this tick's end.
	d, next := n.pullDisk(), min(n.missing(img), n.world.PullBytesPerSecond/ticksPerSecond)
	img.pull = img.pull.Saw(d)
	img.pull.Image, img.pull.Exempt, img.pull.Written.UnpackBytes = img.spec.Name, img.pull.Exempt || p.engine.Critical(), img.partial.bytes+next
	images, pulls := n.running(img)
	d.Available, d.Speed = d.Available-next, int64(len(pulls))*n.world.PullBytesPerSecond
	if coming, _ := n.imagefs().onItsWay(); !d.Due(pulls, n.cleave.answer != nil || coming > 0) {
		return pullDone
	}
	v := control.WatchPulls(n.time(), pulls, d, nil)
	if v.Cancel != nil && images[v.Cause] != img {
		return pullDone // that pull is cancelled in its own turn
	}
	for _, i := range v.StartOver {
		images[i].pull = pulls[i].StartOver(d)
	}
	if v.Cancel != nil {
		img.partial.clear(n.now)
		img.pull.Earlier, img.cancelled = *v.Cancel, n.time()
		return n.refuse(img, v.Cancel)
	}
	if n.makeRoom(v.FreeOn, v.FreeBytes) < v.FreeBytes {
		images[v.Cause].pull = pulls[v.Cause].Exhausted(d, n.time())
	}
	return pullDone
}

// beginPull has a pull judged, and makes room if its size is known beforehand. The estimate is exact.
func (n *node) beginPull(p *pod, img *image) pullState {
	d, size, retry := n.pullDisk(), control.PullSize{UnpackBytes: n.missing(img)}, n.time().Sub(img.cancelled) < control.PullRememberedFor
	if img.pull = (control.Pull{Exempt: p.engine.Critical(), Least: size, Likely: size, Earlier: img.pull.Earlier}); !retry {
		img.pull.Earlier = control.PullRefusal{}
	}
	coming, _ := n.imagefs().onItsWay()
	_, pulls := n.running(img)
	if _, short := control.JudgePull(img.pull, pulls, []control.PullDisk{d}); short != nil {
		d.Reclaimable = coming + n.reclaimable(d)
	}
	refusal, short := control.JudgePull(img.pull, pulls, []control.PullDisk{d})
	all := []*image{img}
	for _, other := range n.pods {
		if i := other.pulls; i != nil && !i.here && !slices.Contains(all, i) {
			all = append(all, i)
		}
	}
	switch asked := n.world.Cleave.RoomBeforePull && d.Tight(len(all)); {
	case refusal != nil:
		return n.refuse(img, refusal)
	case short != nil || size.UnpackBytes == 0 || !asked && !retry:
		return pullDone
	case n.cleave.answer != nil:
		return pullGoesOn // cleave is deleting
	}
	p.pulls = img
	n.makeRoom(d, d.Lacks(control.PullSize{UnpackBytes: n.missing(all...)})-coming)
	if p.retry = n.now + n.cleave.busy; n.cleave.busy > 0 {
		return pullGoesOn
	}
	return pullDone
}

func (n *node) refuse(img *image, r *control.PullRefusal) pullState {
	n.event(Event{By: n.cleave.name, What: PullRefused, Subject: img.spec.Name, Bytes: r.Need})
	return pullFailed
}

func (n *node) pullDisk() control.PullDisk {
	on, layout := n.imagefs(), n.detected(n.cleave.decider).WithThirdDisk()
	seen := engine.Observations{engine.ImageFSAvailable: {Available: on.free(), Capacity: on.spec.CapacityBytes}}
	return control.NewPullDisk(n.world.Kubelet.Config.Thresholds, engine.ImageFSAvailable, layout, seen, on == n.nodefs())
}

// running are the pulls of one image and of all that are partly downloaded.
func (n *node) running(one *image) (images []*image, pulls []control.Pull) {
	for _, img := range n.images {
		if img == one || img.partial.bytes > 0 {
			images, pulls = append(images, img), append(pulls, img.pull)
		}
	}
	return images, pulls
}

// makeRoom deletes for a pull, and returns what that frees.
func (n *node) makeRoom(d control.PullDisk, needBytes int64) (bytes int64) {
	k := n.cleave.decider
	k.busy = 0
	for _, t := range d.Targets() {
		if t.NeedBytes = needBytes - bytes; t.NeedBytes > 0 {
			bytes += n.remove(k, n.plan(k, t), n.imagefs())
		}
	}
	return bytes
}

func (n *node) reclaimable(d control.PullDisk) (bytes int64) {
	for _, t := range d.Targets() {
		if t.Kind == engine.UnusedImages {
			continue // the remaining images include them
		}
		for _, i := range n.plan(n.cleave.decider, t).Items {
			bytes += *cmp.Or(i.ExpectedBytes, new(int64))
		}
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
