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
	if coming, _ := n.imagefs().onItsWay(); d.Due(pulls, n.cleave.answer != nil || coming > 0) {
		for _, other := range n.pods {
			if i := n.awaited(other); slices.Contains(images, i) {
				n.notePod(other, i)
			}
		}
		if r := n.watchPull(img, d); r != nil {
			img.partial.clear(n.now)
			img.pull.Earlier, img.cancelled = *r, n.time()
			return n.refuse(p, img, r)
		}
	}
	if next == n.missing(img) { // it ends in this tick
		for _, other := range images {
			other.pull = other.pull.StartOver(d)
		}
	}
	return pullDone
}

// watchPull deletes for the running pulls, and says why that of an image is cancelled; nil if it is not. Each is
// cancelled in its own turn.
func (n *node) watchPull(img *image, d control.PullDisk) *control.PullRefusal {
	images, pulls := n.running(img)
	v := control.WatchPulls(n.time(), pulls, d, nil)
	if freed := n.makeRoom(v.FreeOn, v.FreeBytes); freed < v.FreeBytes {
		pulls[v.Cause] = pulls[v.Cause].Exhausted(d, n.time())
		images[v.Cause].pull, d.Reclaimable = pulls[v.Cause], freed
		v = control.WatchPulls(n.time(), pulls, d, nil)
	}
	if r, ok := v.Cancels[slices.Index(images, img)]; ok {
		return &r
	}
	return nil
}

// awaited is the image that a pod waits for; nil if there is none.
func (n *node) awaited(p *pod) *image {
	for i := range p.spec.Containers {
		if img := n.images[p.spec.Containers[i].Image]; p.starting && p.alive() && !img.here {
			return img
		}
	}
	return nil
}

// notePod gives an image's pull the claims of a pod that waits for it.
func (n *node) notePod(p *pod, img *image) {
	const signal = engine.ImageFSAvailable
	held, outranked, ok := engine.HeldAhead(n.observe(n.cleave.decider), signal, p.engine.UID)
	for other, bytes := range n.exclusiveImages() {
		if slices.Contains(outranked, other.engine.UID) {
			held += bytes
		}
	}
	img.pull.Exempt, img.pull.Priority = img.pull.Exempt || !ok, max(img.pull.Priority, *cmp.Or(p.engine.Priority, new(int32)))
	img.pull.Held = map[engine.Signal]int64{signal: max(held, img.pull.Held[signal])}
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
		n.notePod(p, img)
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
		return n.refuse(p, img, refusal)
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

func (n *node) refuse(p *pod, img *image, r *control.PullRefusal) pullState {
	n.event(Event{By: n.cleave.name, What: PullRefused, Subject: img.spec.Name, Bytes: r.Need})
	n.move(p, img, r.Need > r.Room)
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
