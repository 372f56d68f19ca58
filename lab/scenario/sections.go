package scenario

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/cleave-cri/cleave/config/strict"
	"github.com/cleave-cri/cleave/engine"
)

// defaults are the kubelet's own settings.
func defaults() Kubelet {
	list, err := engine.Parse(engine.Settings{Hard: map[string]string{
		"nodefs.available": "10%", "nodefs.inodesFree": "5%", "imagefs.available": "15%", "imagefs.inodesFree": "5%",
	}})
	if err != nil {
		list = nil // can't happen with a constant text; a test parses it
	}
	return Kubelet{
		Thresholds: list, PressureTransitionPeriod: 5 * time.Minute, ImageGCHighPercent: 85, ImageGCLowPercent: 80,
		ImageMinimumAge: 2 * time.Minute, ContainerLogMaxSizeBytes: 10 << 20, ContainerLogMaxFiles: 5,
	}
}

func (p *parser) filesystems(s *Scenario) func(*yaml.Node, string) {
	return p.named(func(name, n *yaml.Node, path string) {
		f := Filesystem{Name: name.Value}
		p.keys(n, path, keys{
			{"size", p.bytes(&f.SizeBytes)},
			{"inodes", p.count(&f.Inodes)},
			{"used", p.bytes(&f.UsedBytes)},
			{"usedInodes", p.count(&f.UsedInodes)},
			{"freesAfter", p.duration(&f.FreesAfter)},
			{"type", p.oneOf(&f.Type, "ext4", "xfs", "btrfs")},
		})
		switch {
		case f.SizeBytes == 0:
			if !p.blamed(path, "size") {
				p.Fault(n, path, "has no size")
			}
		case f.SizeBytes > math.MaxInt64/16:
			p.Fault(n, path, "is larger than any disk")
		case f.UsedBytes > f.SizeBytes || f.Inodes > 0 && f.UsedInodes > f.Inodes:
			p.Fault(n, path, "uses more than it has")
		}
		s.Filesystems = append(s.Filesystems, f)
	})
}

func (p *parser) layout(l *Layout) func(*yaml.Node, string) {
	return func(n *yaml.Node, path string) {
		p.keys(n, path, keys{
			{"nodefs", p.reference(&l.NodeFS, "filesystem")},
			{"imagefs", p.reference(&l.ImageFS, "filesystem")},
			{"containerfs", p.reference(&l.ContainerFS, "filesystem")},
		})
	}
}

// layoutDefaults: by default everything is on the first filesystem; if only imagefs is named,
// containers are there, too.
func (p *parser) layoutDefaults(s *Scenario) {
	if len(s.Filesystems) == 0 {
		return
	}
	if s.Layout.NodeFS == "" {
		s.Layout.NodeFS = s.Filesystems[0].Name
	}
	if s.Layout.ImageFS == "" {
		s.Layout.ImageFS = s.Layout.NodeFS
	}
	if s.Layout.ContainerFS == "" {
		s.Layout.ContainerFS = s.Layout.ImageFS
	}
}

func (p *parser) images(s *Scenario) func(*yaml.Node, string) {
	type firstUse struct {
		layer Layer
		image string
	}
	layers := map[string]firstUse{}
	return p.named(func(name, n *yaml.Node, path string) {
		i := Image{Name: name.Value, OnNode: true}
		p.keys(n, path, keys{
			{"layers", p.named(func(name, n *yaml.Node, path string) {
				l := Layer{Name: name.Value}
				if n.Kind == yaml.MappingNode {
					p.keys(n, path, keys{{"size", p.bytes(&l.Bytes)}, {"inodes", p.count(&l.Inodes)}})
				} else {
					p.bytes(&l.Bytes)(n, path)
				}
				if first, ok := layers[l.Name]; !ok {
					layers[l.Name] = firstUse{l, i.Name}
				} else if first.layer != l {
					p.Fault(n, path, "has another size in image %s; layers with the same name are the same layer", first.image)
				}
				i.Layers = append(i.Layers, l)
			})},
			{"reported", p.bytes(&i.ReportedBytes)},
			{"pinned", p.boolean(&i.Pinned)},
			{"onNode", p.boolean(&i.OnNode)},
			{"unusedFor", p.duration(&i.UnusedFor)},
		})
		s.Images = append(s.Images, i)
	})
}

func (p *parser) pods(s *Scenario) func(*yaml.Node, string) {
	return p.named(func(name, n *yaml.Node, path string) {
		pod := Pod{Name: name.Value, Namespace: "default"}
		count, priority := 1, 0
		p.keys(n, path, keys{
			{"count", p.integer(&count)},
			{"namespace", p.text(&pod.Namespace)},
			{"priority", scalar(p, &priority, strict.Int, func(v int) error {
				if v < math.MinInt32 || v > math.MaxInt32 {
					return errors.New("is not a priority: it must fit 32 bits")
				}
				return nil
			})},
			{"static", p.boolean(&pod.Static)},
			{"owner", p.text(&pod.Owner)},
			{"anewAfter", optional(&pod.AnewAfter, p.duration)},
			{"grace", optional(&pod.Grace, p.duration)},
			{"starts", p.duration(&pod.Starts)},
			{"podLevelMemory", p.bytes(&pod.PodLevelMemoryBytes)},
			{"volumes", p.volumes(&pod)},
			{"containers", p.containers(&pod)},
		})
		pod.Priority = int32(priority)
		if len(pod.Containers) == 0 && !p.blamed(path, "containers") {
			p.Fault(n, path, "has no containers")
		}
		if pod.AnewAfter != nil && pod.Owner == "" {
			p.Fault(n, path, "has anewAfter but no owner that would recreate it")
		}
		if count < 1 || count > maxPods {
			p.Fault(n, path, "count must be from 1 to %d", maxPods)
			return
		}
		if len(s.Pods)+count > maxPods { // before they are created
			p.tooManyPods = true
			return
		}
		if count == 1 {
			s.Pods = append(s.Pods, pod)
			return
		}
		for i := range count { // with a count each has a number
			one := pod
			one.Name = fmt.Sprintf("%s-%d", pod.Name, i+1)
			s.Pods = append(s.Pods, one)
		}
	})
}

func (p *parser) volumes(pod *Pod) func(*yaml.Node, string) {
	kinds := []engine.VolumeKind{engine.EmptyDirDisk, engine.HostPath}
	names := map[string]bool{}
	p.volumesOf[pod.Name] = names
	return p.named(func(name, n *yaml.Node, path string) {
		v := Volume{Name: name.Value, Kind: engine.EmptyDirDisk}
		p.keys(n, path, keys{
			{"kind", scalar(p, (*string)(&v.Kind), strict.Text, func(s string) error {
				if !slices.Contains(kinds, engine.VolumeKind(s)) {
					return fmt.Errorf("%s is none of emptyDir, hostPath", strict.Shown(s))
				}
				return nil
			})},
			{"sizeLimit", p.bytes(&v.SizeLimitBytes)},
		})
		pod.Volumes, names[v.Name] = append(pod.Volumes, v), true
	})
}

func (p *parser) containers(pod *Pod) func(*yaml.Node, string) {
	return p.named(func(name, n *yaml.Node, path string) {
		c := Container{Name: name.Value}
		p.keys(n, path, keys{
			{"image", p.reference(&c.Image, "image")},
			{"request", optional(&c.RequestBytes, p.bytes)},
			{"limit", optional(&c.LimitBytes, p.bytes)},
			{"exitsAfter", p.duration(&c.ExitsAfter)},
			{"restartsAfter", optional(&c.RestartsAfter, p.duration)},
			{"messages", p.integer(&c.Messages)},
			{"writes", p.list(func(n *yaml.Node, path string) {
				w := p.write(n, path, pod)
				c.Writes = append(c.Writes, w)
			})},
		})
		if c.Image == "" && !p.blamed(path, "image") {
			p.Fault(n, path, "has no image")
		}
		if c.RestartsAfter != nil && c.ExitsAfter == 0 {
			p.Fault(n, path, "restarts but never exits; set exitsAfter")
		}
		pod.Containers = append(pod.Containers, c)
	})
}

// write reads a stream of writes; pod is nil for a process of the host.
func (p *parser) write(n *yaml.Node, path string, pod *Pod) Write {
	var w Write
	known := keys{
		{"atOnce", p.bytes(&w.AtOnceBytes)},
		{"atOnceInodes", p.count(&w.AtOnceInodes)},
		{"bytesPerSecond", p.bytes(&w.BytesPerSecond)},
		{"inodesPerSecond", p.count(&w.InodesPerSecond)},
		{"from", p.duration(&w.From)},
		{"until", p.duration(&w.Until)},
		{"atMost", p.bytes(&w.AtMostBytes)},
		{"unlinksAfter", optional(&w.UnlinksAfter, p.duration)},
	}
	if pod != nil {
		known = append(keys{{"to", p.text(&w.To)}}, known...)
	}
	p.keys(n, path, known)
	switch {
	case w.Until > 0 && w.Until <= w.From:
		p.Fault(n, path, "until must be after from")
	case w.AtOnceBytes == 0 && w.AtOnceInodes == 0 && w.BytesPerSecond == 0 && w.InodesPerSecond == 0:
		if !p.blamed(path, "atOnce", "atOnceInodes", "bytesPerSecond", "inodesPerSecond") {
			p.Fault(n, path, "writes nothing: set bytesPerSecond, inodesPerSecond, atOnce or atOnceInodes")
		}
	}
	if pod == nil {
		return w
	}
	volume, isVolume := strings.CutPrefix(w.To, ToVolume)
	switch {
	case w.To == ToLayer:
	case w.To == ToLog && w.UnlinksAfter != nil:
		p.Fault(n, path, "a log is not unlinked while it is open; rotation takes care of it")
	case w.To == ToLog:
	case !isVolume:
		p.Fault(n, path, `to must be layer, log or "volume NAME"`)
	default:
		p.use(n, path, "volume", volume)
		p.uses[len(p.uses)-1].pod = pod.Name
	}
	return w
}

func (p *parser) host(s *Scenario) func(*yaml.Node, string) {
	return p.named(func(name, n *yaml.Node, path string) {
		h := HostProcess{Name: name.Value}
		if n.Kind != yaml.MappingNode {
			p.Fault(n, path, "must be keys with values below them (key: value), not %s", strict.KindOf(n))
			return
		}
		p.keys(n, path, keys{
			{"on", p.reference(&h.Filesystem, "filesystem")},
			{"writes", func(n *yaml.Node, path string) { h.Write = p.write(n, path, nil) }},
		})
		if h.Filesystem == "" && !p.blamed(path, "on") {
			p.Fault(n, path, "is on no filesystem; set on")
		}
		s.Host = append(s.Host, h)
	})
}

func (p *parser) faults(s *Scenario) func(*yaml.Node, string) {
	return p.list(func(n *yaml.Node, path string) {
		var f Fault
		p.keys(n, path, keys{
			{"kind", p.oneOf(&f.Kind, faultKinds()...)},
			{"from", p.duration(&f.From)},
			{"until", p.duration(&f.Until)},
			{"pods", p.names(&f.Pods, "pod")},
			{"on", p.reference(&f.On, "filesystem")},
		})
		hasFilesystem := f.Kind == RootUnmounted || f.Kind == DiskFull
		ends := f.Kind == ContainerdKilled || f.Kind == SnapshotterKilled || f.Kind == RootUnmounted
		switch {
		case f.Kind == "":
			if !p.blamed(path, "kind") {
				p.Fault(n, path, "has no kind")
			}
		case f.Until > 0 && f.Until <= f.From:
			p.Fault(n, path, "until must be after from")
		case len(f.Pods) > 0 && f.Kind != MissingPodStats:
			p.Fault(n, path, "pods is for %s only", MissingPodStats)
		case hasFilesystem && f.On == "":
			p.Fault(n, path, "%s is on no filesystem; set on", f.Kind)
		case f.On != "" && !hasFilesystem:
			p.Fault(n, path, "on is for %s and %s only", RootUnmounted, DiskFull)
		case ends && f.Until == 0:
			p.Fault(n, path, "%s has no end; set until", f.Kind)
		case f.Kind == DiskFull && f.Until > 0:
			p.Fault(n, path, "%s stays; leave until out", f.Kind)
		}
		s.Faults = append(s.Faults, f)
	})
}

func (p *parser) expect(s *Scenario) func(*yaml.Node, string) {
	return func(n *yaml.Node, path string) {
		read := func(profile string) func(*yaml.Node, string) {
			return func(n *yaml.Node, path string) {
				var e Expect
				p.keys(n, path, keys{
					{"evicted", optional(&e.Evicted, func(to *[]string) func(*yaml.Node, string) { return p.names(to, "pod") })},
					{"notEvicted", p.names(&e.NotEvicted, "pod")},
					{"evictionsAtLeast", optional(&e.EvictionsAtLeast, p.integer)},
					{"evictionsAtMost", optional(&e.EvictionsAtMost, p.integer)},
					{"pressureAtLeast", optional(&e.PressureAtLeast, p.integer)},
					{"pressureAtMost", optional(&e.PressureAtMost, p.integer)},
					{"imagesRemoved", optional(&e.ImagesRemoved, func(to *[]string) func(*yaml.Node, string) { return p.names(to, "image") })},
					{"imagesKept", p.names(&e.ImagesKept, "image")},
					{"noSpaceAtLeast", p.times(&e.NoSpaceAtLeast)},
					{"noSpaceAtMost", p.times(&e.NoSpaceAtMost)},
					{"availableAtLeast", p.amounts(&e.AvailableAtLeast, "filesystem")},
					{"heldBackBy", p.names(&e.HeldBackBy, "")},
				})
				s.Expect[profile] = e
			}
		}
		p.keys(n, path, keys{{"kubelet", read("kubelet")}, {"cleave", read("cleave")}, {"lab", optional(&s.Lab, p.labExpect)}})
	}
}

func (p *parser) labExpect(e *LabExpect) func(*yaml.Node, string) {
	return func(n *yaml.Node, path string) {
		p.keys(n, path, keys{
			{"layout", p.oneOf(&e.Layout, "single", "dedicated", "split", "separate")},
			{"deadRemovedAtLeast", optional(&e.DeadRemovedAtLeast, p.integer)},
			{"unattributedAtLeast", p.amounts(&e.UnattributedAtLeast, "filesystem")},
			{"openDeletedAtLeast", p.amounts(&e.OpenDeletedAtLeast, "pod")},
			{"logsAtMost", p.amounts(&e.LogsAtMost, "pod")},
			{"running", p.names(&e.Running, "pod")},
			{"says", p.names(&e.Says, "")},
		})
	}
}

// amounts reads bytes for things of a kind, by name.
func (p *parser) amounts(to *map[string]int64, kind string) func(*yaml.Node, string) {
	return p.named(func(name, n *yaml.Node, path string) {
		p.use(name, path, kind, name.Value)
		var v int64
		p.bytes(&v)(n, path)
		if *to == nil {
			*to = map[string]int64{}
		}
		(*to)[name.Value] = v
	})
}

// times reads durations for pods or processes, by name.
func (p *parser) times(to *map[string]time.Duration) func(*yaml.Node, string) {
	return p.named(func(name, n *yaml.Node, path string) {
		p.use(name, path, "pod or process", name.Value)
		var d time.Duration
		p.duration(&d)(n, path)
		if *to == nil {
			*to = map[string]time.Duration{}
		}
		(*to)[name.Value] = d
	})
}

// resolve checks that all references exist.
func (p *parser) resolve(s *Scenario) {
	known := map[string]map[string]bool{"filesystem": {}, "image": {}, "pod": {}, "pod or process": {}, "volume": {}}
	add := func(kind, name string) {
		if known[kind][name] {
			p.Fault(&yaml.Node{Line: 1, Column: 1}, kind, "%s is defined twice", strict.Shown(name))
		}
		known[kind][name] = true
	}
	for _, f := range s.Filesystems {
		add("filesystem", f.Name)
	}
	for _, i := range s.Images {
		add("image", i.Name)
	}
	for _, pod := range s.Pods {
		add("pod", pod.Name)
		add("pod or process", pod.Name)
	}
	for _, h := range s.Host {
		add("pod or process", h.Name)
	}
	missing := 0
	for _, u := range p.uses {
		names, ok := known[u.kind]
		if u.kind == "volume" {
			names = p.volumesOf[u.pod]
		}
		if !ok || names[u.name] {
			continue
		}
		if missing++; missing > strict.MaxListed { // it is not shown, and a hint takes a pass over all names
			p.Fault(u.node, u.path, "there is no %s %s", u.kind, strict.Shown(u.name))
			continue
		}
		some := slices.Sorted(maps.Keys(names))
		others := "there are " + strings.Join(some[:min(10, len(some))], ", ")
		best := strict.Closest(u.name, some)
		switch {
		case len(some) == 0 && u.kind == "volume":
			p.Fault(u.node, u.path, "there is no volume %s: pod %s has no volumes", strict.Shown(u.name), u.pod)
			continue
		case len(some) == 0:
			others = "there are none"
		case best != "":
			others = fmt.Sprintf("did you mean %q?", best)
		}
		p.Fault(u.node, u.path, "there is no %s %s; %s", u.kind, strict.Shown(u.name), others)
	}
}
