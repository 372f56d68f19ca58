package sim

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine"
)

// How often figures are taken: the runtime measures writable layers every 10 s, cAdvisor every 60
// s, the kubelet volumes every 60 s (LAY-3, ACC-12).
const (
	runtimeScan  = 10 * time.Second
	cadvisorScan = 60 * time.Second
	volumeScan   = 60 * time.Second
)

// walk takes the kubelet's figures. Logs are measured in each pass.
func (n *node) walk() {
	layers, volumes := runtimeScan, volumeScan
	if n.world.Kubelet.CRIO {
		layers = cadvisorScan
	}
	if n.now%ticks(layers) == 0 {
		n.scanned = n.now
		for inst := range n.containers {
			inst.layer.walk()
		}
	}
	if n.now%ticks(volumes) == 0 {
		for _, p := range n.pods {
			for _, v := range p.volumes {
				v.walk()
			}
		}
	}
}

// detected is how filesystems are shared, as far as a decider can tell.
func (n *node) detected(k *decider) *engine.Detected {
	w := n.world
	d := engine.Detected{ImageApart: w.Image != w.Node}
	if k.whole || w.Kubelet.CRIO {
		d.ContainerApart = w.Container != w.Image
	}
	if k.whole {
		d.ContainerOffNode = w.Container != w.Node
	}
	return &d
}

// observe is a decider's input now.
func (n *node) observe(k *decider) engine.Input {
	in := engine.Input{Now: n.time(), Layout: n.detected(k), Pods: make([]engine.Pod, 0, len(n.pods))}
	for _, p := range n.pods {
		if p.alive() {
			in.Pods = append(in.Pods, p.engine)
		}
	}
	switch {
	case n.faulty(MissingStats, ""):
	case n.faulty(StaleStats, "") && k.last != nil:
		in.Summary, in.Unattributed = k.last, k.lastUnattributed
	default:
		in.Summary = n.summary(k)
		if k.whole {
			in.Unattributed = n.unattributed()
		}
		k.last, k.lastUnattributed = in.Summary, in.Unattributed
	}
	return in
}

func (n *node) summary(k *decider) *engine.Summary {
	now := n.time()
	s := &engine.Summary{NodeFS: n.nodefs().stats(now)}
	layers := now
	if !k.whole && !n.world.Kubelet.CRIO {
		layers = began.Add(time.Duration(n.scanned) * Tick) // OBS-6
	}
	s.ImageFS = n.imagefs().stats(layers)
	s.ContainerFS = s.ImageFS // LAY-2
	if k.whole || n.world.Kubelet.CRIO {
		s.ContainerFS = n.containerfs().stats(layers)
	}
	var images map[*pod]int64
	if k.config.Options.CountImages {
		images = n.exclusiveImages()
	}
	s.Pods = make([]engine.PodStats, 0, len(n.pods))
	for _, p := range n.pods {
		if n.faulty(MissingPodStats, p.engine.Name) {
			continue
		}
		if st := n.podStats(p, k, now, s.NodeFS); st != nil {
			if bytes, ok := images[p]; ok {
				st.Images = &engine.FSStats{Time: now, UsedBytes: new(uint64(bytes))}
			}
			s.Pods = append(s.Pods, *st)
		}
	}
	return s
}

// podStats are a pod's figures; nil if no container of it runs (ACC-4).
func (n *node) podStats(p *pod, k *decider, now time.Time, nodefs *engine.FSStats) *engine.PodStats {
	st := &engine.PodStats{UID: p.engine.UID, Containers: make([]engine.ContainerStats, 0, len(p.instances))}
	figures := func(b *bag) *engine.FSStats {
		if k.whole {
			bytes, inodes := n.measure(b)
			return used(now, bytes, inodes)
		}
		return used(now, b.seenBytes, b.seenInodes)
	}
	for inst := range p.running {
		st.Containers = append(st.Containers, engine.ContainerStats{
			Name: inst.spec.Name, RootFS: figures(&inst.layer),
			Logs: used(now, inst.logBytes(), int64(1+len(inst.rotated))),
		})
	}
	if len(st.Containers) == 0 {
		return nil
	}
	parts := engine.UsageParts{NodeFS: *nodefs, Containers: st.Containers}
	var lastingBytes, lastingInodes int64
	for i, v := range p.engine.Volumes {
		if v.Kind == engine.HostPath && k.whole && !p.spec.SharesHostPaths {
			bytes, inodes := n.measure(p.volumes[i])
			lastingBytes, lastingInodes = lastingBytes+bytes, lastingInodes+inodes
		}
		if !v.Kind.Ephemeral() { // the kubelet does not measure hostPaths
			continue
		}
		vs := engine.VolumeStats{Name: v.Name, FSStats: *figures(p.volumes[i])}
		st.Volumes = append(st.Volumes, vs)
		parts.Volumes = append(parts.Volumes, vs)
	}
	if lastingBytes > 0 || lastingInodes > 0 {
		name := engine.LastingData(engine.NodeFSAvailable, engine.Single)
		st.Volumes = append(st.Volumes, engine.VolumeStats{Name: name, FSStats: *used(now, lastingBytes, lastingInodes)})
	}
	usage := engine.PodUsage(parts)
	st.EphemeralStorage = &usage
	return st
}

// measure returns cleave's figures of a layer or a volume.
func (n *node) measure(b *bag) (bytes, inodes int64) {
	w := &n.world.Cleave
	if w.FiguresLate == 0 && w.FiguresOff == 0 {
		return b.bytes + b.hiddenBytes, b.inodes
	}
	if n.now >= b.measuredUntil {
		n.noise = math.Mod(n.noise+math.Phi, 2) // evenly spread, and the same in each play
		factor := 1 + w.FiguresOff*(n.noise-1)
		b.measuredBytes, b.measuredInodes = int64(factor*float64(b.bytes+b.hiddenBytes)), int64(factor*float64(b.inodes))
		b.measuredUntil = n.now + max(1, ticks(w.FiguresLate))
	}
	return b.measuredBytes, b.measuredInodes
}

// used are figures of which only the usage is known, in one allocation: there are very many.
func used(at time.Time, bytes, inodes int64) *engine.FSStats {
	f := &struct {
		engine.FSStats
		bytes, inodes uint64
	}{bytes: uint64(bytes), inodes: uint64(inodes)}
	f.FSStats = engine.FSStats{Time: at, UsedBytes: &f.bytes, InodesUsed: &f.inodes}
	return &f.FSStats
}

// exclusiveImages is what each pod's end would free of images: layers of images that no other pod
// uses.
func (n *node) exclusiveImages() map[*pod]int64 {
	users, out := n.layerUsers(), map[*pod]int64{}
	for _, p := range n.pods {
		for id := range n.layersOf(p) {
			if have := n.layers[id]; users[id] == 1 && have != nil && have.images > 0 {
				out[p] += have.bytes
			}
		}
	}
	return out
}

// layersOf are the layers of a pod's images, by ID.
func (n *node) layersOf(p *pod) map[string]Layer {
	out := map[string]Layer{}
	for i := range p.spec.Containers {
		for _, l := range n.images[p.spec.Containers[i].Image].spec.Layers {
			out[l.ID] = l
		}
	}
	return out
}

// layerUsers counts the pods that need each layer.
func (n *node) layerUsers() map[string]int64 {
	users := map[string]int64{}
	for _, p := range n.pods {
		for id := range n.layersOf(p) {
			users[id]++
		}
	}
	return users
}

// unattributed is the usage of each filesystem that belongs to no known owner.
func (n *node) unattributed() []engine.Unattributed {
	known, inodes := map[*disk]int64{}, map[*disk]int64{}
	for _, l := range n.layers {
		known[l.on] += l.bytes
		inodes[l.on] += l.inodes
	}
	for _, img := range n.images {
		known[n.imagefs()] += img.partial.bytes
	}
	add := func(b *bag) {
		bytes, count := n.measure(b)
		known[b.on] += bytes
		inodes[b.on] += count
	}
	for _, i := range append(slices.Collect(n.containers), n.dead...) {
		add(&i.layer)
		known[n.nodefs()] += i.logBytes()
	}
	for _, p := range n.pods {
		for i, v := range p.engine.Volumes {
			if v.Kind != engine.HostPath || !p.spec.SharesHostPaths {
				add(p.volumes[i])
			}
		}
	}
	var out []engine.Unattributed
	for _, s := range diskSignals {
		on := n.diskOf(n.cleave.decider, s)
		freedBytes, freedInodes := on.onItsWay() // these are known, too
		if s.Resource() != engine.Inodes {
			out = append(out, engine.Unattributed{Signal: s, Bytes: on.used - known[on] - freedBytes, Who: n.suspects(on)})
		} else if on.spec.Inodes > 0 {
			out = append(out, engine.Unattributed{Signal: s, Bytes: on.inodes - inodes[on] - freedInodes})
		}
	}
	return out
}

// suspects are the users of a disk outside all pods.
func (n *node) suspects(on *disk) []engine.Suspect {
	var out []engine.Suspect
	for i := range n.hosts {
		if h := &n.hosts[i]; h.bag.on == on && h.bag.bytes+h.bag.hiddenBytes > 0 {
			out = append(out, engine.Suspect{Name: h.spec.Name, Bytes: h.bag.bytes + h.bag.hiddenBytes})
		}
	}
	for name, b := range n.hostPaths {
		if b.on == on && b.bytes > 0 {
			out = append(out, engine.Suspect{Name: "hostPath of " + name, Bytes: b.bytes})
		}
	}
	slices.SortFunc(out, func(a, b engine.Suspect) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(a.Name, b.Name))
	})
	return out
}

func (d *disk) stats(at time.Time) *engine.FSStats {
	s := &engine.FSStats{
		Time: at, AvailableBytes: new(uint64(d.free())), CapacityBytes: new(uint64(d.spec.CapacityBytes)), UsedBytes: new(uint64(d.used)),
		InodesFree: new(uint64(0)), Inodes: new(uint64(0)), InodesUsed: new(uint64(d.inodes)),
	}
	if d.spec.Inodes > 0 { // OBS-11: 0 of 0 where there is not a limit
		s.InodesFree, s.Inodes = new(uint64(d.freeInodes())), new(uint64(d.spec.Inodes))
	}
	return s
}
