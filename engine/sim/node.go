package sim

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/garbage"
)

// node is a world while it is played.
type node struct {
	world  *World
	now    int64 // tick
	disks  []*disk
	images []*image
	layers map[string]*layer
	pods   []*pod // the present ones, in the order of their arrival
	hosts  []host
	dead   []*instance
	// hostPaths are what pods wrote to the host; it stays when they end.
	hostPaths map[string]*bag
	// The deciders: the kubelet, and cleave beside it.
	kubelet *kubeletModel
	cleave  *cleave
	result  *Result
	byName  map[string]*PodResult
	serial  int
	full    map[string]int64 // when a writer last had no space
	fates   map[string]garbage.PodFate
	// coming are pods that a controller or the world creates later, leaving those that have ended
	// and are deleted later.
	coming  []scheduledPod
	leaving []podDeletion
	spare   spare
	// costs are the costs of the play so far.
	costs costs
	// scanned is when the runtime last measured writable layers.
	scanned int64
	// noise is the state of the errors in cleave's figures.
	noise float64
	// recorded says that records are kept.
	recorded bool
	// watcher takes snapshots; nil if none are wanted.
	watcher *watcher
}

type image struct {
	spec *Image
	here bool
	// partial is what has been downloaded of an unfinished pull.
	partial bag
	// pull is what cleave knows of that pull, and cancelled when it last cancelled one.
	pull      control.Pull
	cancelled time.Time
}

type layer struct {
	bag
	// images is the number of present images that have it.
	images int
}

type host struct {
	spec *HostWriter
	bag  *bag
	flow flow
	lack int64 // ticks without space
}

type podDeletion struct {
	at  int64
	uid string
}

type scheduledPod struct {
	at       int64
	spec     *Pod
	recreate bool
}

// pod is one life of a pod.
type pod struct {
	spec      *Pod
	engine    engine.Pod
	result    *PodResult
	instances []*instance // running ones, by the number of the container; nil for none
	next      []int64     // when to start it; < 0 for never
	lives     []int
	volumes   []*bag // of engine.Volumes
	// messages are its old termination messages.
	messages bag
	// starting lasts until all images are present; retry is when the pull is tried again, backOff
	// how long after the next failure.
	starting bool
	// waitedForNode says that it came while cleave reported DiskPressure, and had no other node.
	waitedForNode bool
	// arrived is the tick at which it came, and refused says that cleave has stopped a pull of it.
	arrived int64
	refused bool
	// sandboxed says that it has got its sandbox, which comes before its pulls.
	sandboxed bool
	// pulls is the image for whose pull cleave has made room.
	pulls *image
	// noRoom says that the last pull found no space, and will be tried again.
	noRoom  bool
	retry   int64
	backOff int64
	endsAt  int64 // tick; < 0 while it is not being ended
	evicted bool
	// over says that all its containers have ended and none will start.
	over bool
	// history is its usage, once a minute.
	history []grown
	// ended is called when the pod has ended, with the bytes freed on each disk.
	ended func(freed map[*disk]int64)
}

// instance is one life of a container.
type instance struct {
	id         string
	pod        *pod
	spec       *Container
	created    int64
	exitsAt    int64 // < 0 for never
	layer, log bag
	rotated    []rotated
	flows      []flow
}

type rotated struct {
	name      string
	bytes, at int64
}

// running yields the pod's running containers.
func (p *pod) running(yield func(*instance) bool) {
	for _, i := range p.instances {
		if i != nil && !yield(i) {
			return
		}
	}
}

// containers yields the running containers of all pods.
func (n *node) containers(yield func(*instance) bool) {
	for _, p := range n.pods {
		for i := range p.running {
			if !yield(i) {
				return
			}
		}
	}
}

func (i *instance) logBytes() int64 {
	sum := i.log.bytes
	for _, r := range i.rotated {
		sum += r.bytes
	}
	return sum
}

func (n *node) time() time.Time      { return began.Add(time.Duration(n.now) * Tick) }
func (n *node) since() time.Duration { return time.Duration(n.now) * Tick }
func (n *node) nodefs() *disk        { return n.disks[n.world.Node] }
func (n *node) imagefs() *disk       { return n.disks[n.world.Image] }
func (n *node) containerfs() *disk   { return n.disks[n.world.Container] }
func (n *node) event(e Event)        { e.At = n.since(); n.result.Events = append(n.result.Events, e) }

// newNode sets up a world at its first moment.
func newNode(w *World, profile Profile) *node {
	n := &node{
		world: w, layers: map[string]*layer{}, hostPaths: map[string]*bag{}, byName: map[string]*PodResult{},
		full: map[string]int64{}, fates: map[string]garbage.PodFate{}, result: &Result{Profile: profile},
	}
	for i := range w.Filesystems {
		n.disks = append(n.disks, newDisk(&w.Filesystems[i]))
	}
	for i := range w.Images {
		img := &image{spec: &w.Images[i], partial: bag{on: n.imagefs()}}
		n.images = append(n.images, img)
		if !img.spec.Absent {
			n.unpack(img)
		}
	}
	n.result.Pods = make([]PodResult, 0, len(w.Pods))
	for i := range w.Pods {
		spec := &w.Pods[i]
		n.result.Pods = append(n.result.Pods, PodResult{Name: spec.Spec.Name})
		n.byName[spec.Spec.Name] = &n.result.Pods[i]
		n.coming = append(n.coming, scheduledPod{at: ticks(spec.Starts), spec: spec})
	}
	for i := range w.Host {
		b := &bag{on: n.disks[w.Host[i].Filesystem]}
		n.hosts = append(n.hosts, host{spec: &w.Host[i], bag: b, flow: newFlow(&w.Host[i].Writer, b, 0)})
	}
	n.spare.moves = map[*image][]int64{}
	n.costs = newCosts(n)
	n.setUpDeciders(profile)
	return n
}

// unpack puts an image's layers on its disk; false if they don't fit.
func (n *node) unpack(img *image) bool {
	fits := true
	for _, l := range img.spec.Layers {
		have := n.layers[l.ID]
		if have == nil {
			have = &layer{bag: bag{on: n.imagefs()}}
			n.layers[l.ID] = have
		}
		if have.images++; have.images == 1 && fits {
			have.bytes, have.inodes, fits = have.on.take(l.Bytes, l.Inodes)
		}
	}
	if img.here = true; !fits {
		n.removeImage(img, n.now)
	}
	return fits
}

// removeImage deletes an image and the layers that no other image has; their space is free at a
// tick.
func (n *node) removeImage(img *image, tick int64) (freed int64) {
	img.here = false
	for _, l := range img.spec.Layers {
		if have := n.layers[l.ID]; have != nil && have.images > 0 {
			if have.images--; have.images == 0 {
				freed += have.clear(tick)
			}
		}
	}
	return freed
}

// exclusive is what deleting this image alone frees.
func (n *node) exclusive(img *image) (bytes int64) {
	for _, l := range img.spec.Layers {
		if have := n.layers[l.ID]; have != nil && have.images == 1 {
			bytes += have.bytes
		}
	}
	return bytes
}

// step plays one tick.
func (n *node) step() {
	for _, d := range n.disks {
		d.arrive(n.now)
	}
	n.updatePods()
	n.write(1)
	n.watcher.look(n)
	n.decide()
	n.watcher.look(n)
	n.costs.look(n)
	n.now++
}

// updatePods starts and ends pods and containers.
func (n *node) updatePods() {
	for i := 0; i < len(n.coming); i++ {
		if c := n.coming[i]; c.at <= n.now {
			n.coming = append(n.coming[:i], n.coming[i+1:]...)
			i--
			n.admitPod(c)
		}
	}
	n.leaving = slices.DeleteFunc(n.leaving, func(l podDeletion) bool {
		if l.at <= n.now {
			n.fates[l.uid] = garbage.Gone
		}
		return l.at <= n.now
	})
	for _, p := range n.pods {
		switch {
		case p.endsAt >= 0 && p.endsAt <= n.now:
			n.end(p)
		case p.starting:
			n.pull(p)
		default:
			n.updatePod(p)
		}
	}
	n.pods = slices.DeleteFunc(n.pods, func(p *pod) bool { return p.over })
}

// admitPod handles a pod that is scheduled to the node. The kubelet may not admit it.
func (n *node) admitPod(c scheduledPod) {
	result := n.byName[c.spec.Spec.Name]
	spec := c.spec.Spec
	n.serial++
	spec.UID = fmt.Sprintf("%s-%d", spec.Name, n.serial)
	spec.Pinned = spec.Pinned || strings.HasPrefix(spec.Owner, "DaemonSet ")
	if n.goesElsewhere(spec) {
		result.Runs = c.spec.Anew != nil
		n.event(Event{What: PodElsewhere, Subject: spec.Name})
		return
	}
	if ok, rule := n.kubelet.state.Admit(engine.Newcomer{Critical: spec.Critical()}); !ok {
		if result.Rejections++; result.Rejections == 1 {
			result.Harm += rejectionHarm
		}
		n.result.Costs.TurnedAway++
		n.event(Event{By: n.kubelet.name, What: PodRejected, Subject: spec.Name, Rule: rule})
		n.recreate(c.spec)
		return
	}
	if c.recreate {
		n.event(Event{What: PodAnew, Subject: spec.Name})
	}
	p := &pod{
		spec: c.spec, engine: spec, result: result, arrived: n.now, endsAt: -1, starting: true, backOff: ticks(10 * time.Second),
		instances: make([]*instance, len(c.spec.Containers)), next: make([]int64, len(c.spec.Containers)), lives: make([]int, len(c.spec.Containers)),
	}
	p.waitedForNode = n.now < n.spare.pressureUntil
	for _, v := range spec.Volumes {
		b := &bag{on: n.nodefs()}
		if v.Kind == engine.HostPath {
			key := spec.Name + "/" + v.Name
			if n.hostPaths[key] == nil {
				n.hostPaths[key] = b
			}
			b = n.hostPaths[key]
		}
		p.volumes = append(p.volumes, b)
	}
	n.leaveMessages(p)
	n.pods = append(n.pods, p)
	n.fates[spec.UID] = garbage.Alive
	n.pull(p)
}

// sandbox says whether a pod has its sandbox. One that cleave holds waits on the node, and the kubelet asks again.
func (n *node) sandbox(p *pod) bool {
	p.sandboxed = p.sandboxed || !n.isHeld(p)
	if !p.sandboxed {
		if p.retry == 0 {
			n.event(Event{By: n.cleave.name, What: PodHeld, Subject: p.engine.Name, Rule: "BreakStorms"})
		}
		p.retry = n.now + ticks(10*time.Second)
	}
	return p.sandboxed
}

// recreate lets the pod's controller create another one.
func (n *node) recreate(spec *Pod) {
	if spec.Anew != nil {
		n.coming = append(n.coming, scheduledPod{at: n.now + max(1, ticks(*spec.Anew)), spec: spec, recreate: true})
	}
}

// pull pulls a pod's images, one after the other, and starts it when all are present. The kubelet
// does not check the free space first (IGC-24).
func (n *node) pull(p *pod) {
	if n.now < p.retry || !n.sandbox(p) {
		return
	}
	p.noRoom = false
	for i := range p.spec.Containers {
		img := n.images[p.spec.Containers[i].Image]
		if img.here {
			continue
		}
		state := n.guard(p, img)
		if state == pullDone {
			state = n.arrived(img)
		}
		switch state {
		case pullDone:
			continue
		case pullFailed:
			n.event(Event{What: PullFailed, Subject: img.spec.Name, Detail: p.engine.Name})
			p.noRoom, p.pulls = true, nil
			p.retry = n.now + p.backOff
			p.backOff = min(2*p.backOff, ticks(5*time.Minute))
		}
		return
	}
	p.starting, p.pulls = false, nil
	n.updatePod(p)
}

type pullState int

const (
	pullGoesOn pullState = iota
	pullDone
	pullFailed
)

// arrived adds what is downloaded of an image in one tick. When the image is complete, its unpacked
// layers replace the partial download.
func (n *node) arrived(img *image) pullState {
	rate := n.world.PullBytesPerSecond / ticksPerSecond
	missing := img.partial.bytes + n.missing(img)
	if rate > 0 && img.partial.bytes < missing {
		got, _, ok := img.partial.on.take(min(rate, missing-img.partial.bytes), 0)
		if img.partial.bytes += got; !ok {
			img.partial.clear(n.now)
			return pullFailed
		}
		if img.partial.bytes < missing {
			return pullGoesOn
		}
	}
	// Nothing else can take this space in between.
	img.partial.on.used -= img.partial.bytes
	img.partial.bytes = 0
	if !n.unpack(img) {
		return pullFailed
	}
	n.costs.pulled(n, img)
	return pullDone
}

// updatePod starts and ends containers of a pod.
func (n *node) updatePod(p *pod) {
	for i := range p.instances {
		inst := p.instances[i]
		if inst != nil && inst.exitsAt >= 0 && inst.exitsAt <= n.now {
			n.exit(inst, i)
			inst = nil
		}
		if inst == nil && p.next[i] >= 0 && p.next[i] <= n.now {
			n.start(p, i)
		}
	}
	if !p.alive() && p.endsAt < 0 {
		n.complete(p)
	}
}

func (n *node) start(p *pod, i int) {
	spec := &p.spec.Containers[i]
	inst := &instance{
		id: fmt.Sprintf("%s/%s.%d", p.engine.UID, spec.Name, p.lives[i]), pod: p, spec: spec, created: n.now, exitsAt: -1,
		layer: bag{on: n.containerfs()}, log: bag{on: n.nodefs()},
	}
	p.lives[i]++
	p.next[i] = -1
	if spec.ExitsAfter > 0 {
		inst.exitsAt = n.now + max(1, ticks(spec.ExitsAfter))
	}
	for j := range spec.Writers {
		w := &spec.Writers[j]
		to := &inst.layer
		switch w.To {
		case Log:
			to = &inst.log
		case Volume:
			for k, v := range p.engine.Volumes {
				if v.Name == w.Volume {
					to = p.volumes[k]
				}
			}
		}
		inst.flows = append(inst.flows, newFlow(w, to, n.now))
	}
	p.instances[i] = inst
}

// exit ends a container; its layer and logs stay (ACC-3). When a container dies the kubelet removes
// older dead instances of its name (CGC-13).
func (n *node) exit(inst *instance, i int) {
	p := inst.pod
	p.instances[i] = nil
	inst.flows = nil
	inst.layer.on.give(n.now, inst.layer.hiddenBytes, 0)
	inst.layer.hiddenBytes = 0
	n.dead = append(n.dead, inst)
	if r := inst.spec.RestartsAfter; r != nil && p.endsAt < 0 {
		p.next[i] = n.now + max(1, ticks(*r))
	}
	if n.faulty(ContainersStay, "") {
		return
	}
	var list []garbage.Container
	for _, d := range n.dead {
		if d.pod == p {
			list = append(list, d.listed(garbage.Exited))
		}
	}
	for _, c := range (garbage.ContainerPolicy{PerContainer: 1}).AfterDeath(inst.id, list, p.evicted) {
		n.removeDead(c.ID, n.now)
	}
}

// complete handles a pod whose containers have all exited: the kubelet removes its volumes, and
// what its containers left stays until the pod is deleted.
func (n *node) complete(p *pod) {
	p.over = true
	if n.fates[p.engine.UID] == garbage.Alive {
		n.fates[p.engine.UID] = garbage.Ended
	}
	n.clearVolumes(p)
	if after := p.spec.RemovedAfter; after != nil {
		n.leaving = append(n.leaving, podDeletion{at: n.now + max(1, ticks(*after)), uid: p.engine.UID})
	}
}

// clearVolumes deletes the volumes that belong to the pod.
func (n *node) clearVolumes(p *pod) {
	for k, v := range p.engine.Volumes {
		if v.Kind != engine.HostPath {
			p.volumes[k].clear(n.now)
		}
	}
}

// alive says whether any container of the pod runs or will.
func (p *pod) alive() bool {
	if p.starting {
		return true
	}
	for i := range p.instances {
		if p.instances[i] != nil || p.next[i] >= 0 {
			return true
		}
	}
	return false
}

// listed is the container as the runtime lists it.
func (i *instance) listed(state garbage.ContainerState) garbage.Container {
	return garbage.Container{ID: i.id, PodUID: i.pod.engine.UID, Name: i.spec.Name, State: state, CreatedAt: began.Add(time.Duration(i.created) * Tick)}
}

// removeDead deletes a dead container, its layer and its logs (LOG-16); their space is free at a
// tick.
func (n *node) removeDead(id string, tick int64) (freed int64) {
	i := slices.IndexFunc(n.dead, func(d *instance) bool { return d.id == id })
	dead := n.dead[i]
	n.dead = slices.Delete(n.dead, i, i+1)
	for _, r := range dead.rotated {
		dead.log.on.give(tick, r.bytes, 0)
		freed += r.bytes
	}
	return freed + dead.layer.clear(tick) + dead.log.clear(tick)
}

// end ends a pod: its containers die, its own volumes are deleted.
func (n *node) end(p *pod) {
	freed := n.has(p)
	n.fates[p.engine.UID] = garbage.Gone
	for i := range p.instances {
		p.next[i] = -1
		if p.instances[i] != nil {
			n.exit(p.instances[i], i)
		}
	}
	p.over = true
	n.clearVolumes(p)
	n.dropMessages(p, p.messages.inodes)
	if p.ended != nil {
		p.ended(freed)
	}
	if p.evicted {
		n.recreate(p.spec)
	}
}

// has is what a pod's end frees on each disk.
func (n *node) has(p *pod) map[*disk]int64 {
	sum := map[*disk]int64{}
	for k, v := range p.engine.Volumes {
		if v.Kind != engine.HostPath {
			sum[n.nodefs()] += p.volumes[k].bytes + p.volumes[k].hiddenBytes
		}
	}
	for _, i := range slices.Concat(p.instances, n.dead) {
		if i != nil && i.pod == p {
			sum[n.containerfs()] += i.layer.bytes + i.layer.hiddenBytes
			sum[n.nodefs()] += i.logBytes()
		}
	}
	return sum
}

// write lets all writers write for some ticks; n.quiet says how many can be played at once.
func (n *node) write(many int64) {
	lacks := false
	for _, p := range n.pods {
		short := false
		for inst := range p.running {
			for j := range inst.flows {
				if !inst.flows[j].step(n.now, many) {
					short = true
				}
			}
		}
		if short {
			p.result.NoSpace += Tick
		}
		lacks = lacks || short || p.noRoom
		n.noteSpace(p.engine.Name, short)
	}
	for i := range n.hosts {
		h := &n.hosts[i]
		ok := h.flow.step(n.now, many)
		if !ok {
			h.lack++
		}
		lacks = lacks || !ok
		n.noteSpace(h.spec.Name, !ok)
	}
	if lacks {
		n.result.Costs.NoSpace += time.Duration(many) * Tick
	}
	n.notePressure(many)
	n.suffer(many)
}

// noteSpace reports that a writer has no space, if it had some for a minute before.
func (n *node) noteSpace(who string, short bool) {
	if short && n.begins(who) {
		n.event(Event{What: NoSpace, Subject: who})
	}
}

// begins notes a failure, and says whether it is the first of its name for a minute.
func (n *node) begins(failure string) bool {
	last, before := n.full[failure]
	n.full[failure] = n.now
	return !before || n.now-last > ticks(time.Minute)
}

// faulty says whether a fault is active now, for a pod or for all.
func (n *node) faulty(kind FaultKind, pod string) bool {
	for i := range n.world.Faults {
		f := &n.world.Faults[i]
		if f.Kind != kind || n.now < ticks(f.From) || f.Until > 0 && n.now >= ticks(f.Until) {
			continue
		}
		if len(f.Pods) == 0 || slices.Contains(f.Pods, pod) {
			return true
		}
	}
	return false
}

// shortID removes the pod's number from an instance's id, for display.
func shortID(id string) string {
	uid, rest, _ := strings.Cut(id, "/")
	if i := strings.LastIndexByte(uid, '-'); i >= 0 {
		uid = uid[:i]
	}
	return uid + "/" + rest
}
