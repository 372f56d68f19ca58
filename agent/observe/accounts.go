package observe

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/agent/observe/ephemeral"
	"github.com/cleave-cri/cleave/agent/observe/owners"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/proxy/diskstats"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/usage"
)

// observation is the input of a node state.
type observation struct {
	survey *survey
	view   *index.View
	layout fsstats.Layout
	stuck  []fsstats.Standing
	// filesystems are the filesystems that figures may be on.
	filesystems map[index.FS]fsstats.Filesystem
	// seen returns the figure of a part's files, as the kubelet counts them.
	seen func(index.Key) (index.Figure, bool)
}

// A layer is measured when it is created, before its container has run. So a figure that shows it
// empty is not reported until another one can have been taken.
const (
	emptyLayerBytes = 64 << 10
	startingFor     = 4 * time.Second
)

// assemble creates a node state. It returns nil if the filesystem of images or of containers is
// unknown: without these there is none.
func assemble(o observation) *NodeState {
	images, okImages := o.layout.Get(fsstats.ImageFS)
	containers, okContainers := o.layout.Get(fsstats.ContainerFS)
	if !okImages || !okContainers {
		return nil
	}
	s := o.survey
	facts := &diskstats.Facts{
		Images:     storeOf(images),
		Containers: storeOf(containers),
		Devices:    maps.Clone(s.devices),
		Layers:     map[string]diskstats.Layer{},
	}
	facts.Images.Guessed, facts.Containers.Guessed = s.guessed, s.guessed
	if facts.Devices == nil {
		facts.Devices = map[string]string{}
	}
	for _, p := range o.layout.Places {
		facts.Devices[p.Reported] = p.Filesystem.Device.String()
	}
	p := &NodeState{Facts: facts, Layout: o.layout, Stuck: o.stuck, ReadAt: s.readAt, MeasuredAt: s.ended, Cost: s.ended.Sub(s.began)}
	t := newTally(o, images, containers)
	for key, part := range partsOf(o.view) {
		t.add(key, part)
	}
	for i := range s.layers {
		if s.layers[i].layer.Class == snapshot.Container && s.layers[i].filesystem != nil {
			l := s.layers[i]
			l.used = usageOf(figureIn(o.view, l.key))
			if age := time.Since(l.layer.CreatedAt); l.used != nil && l.used.Bytes < emptyLayerBytes && age >= 0 && age < startingFor {
				l.used = nil
			}
			if l.used != nil && l.layer.Snapshotter == snapshot.Blockfile {
				// As containerd reports it. The file has its full size from the start, and the
				// kubelet would evict pods for their limits that have written nothing.
				l.used.Bytes = 0
			}
			facts.Layers[l.layer.ContainerID] = factOf(&l.layerState, images, containers)
		}
	}
	p.Since = sinceOf(s, o.view)
	if !s.readAt.IsZero() {
		imagesOn, containersOn := images.Filesystem, containers.Filesystem
		if s.pool != nil {
			imagesOn, containersOn = *s.pool, *s.pool
		}
		facts.Images.Used = t.sum(imagesOn, ClassImages, ClassUnpacking, ClassContent)
		facts.Containers.Used = t.sum(containersOn, ClassContainers, ClassDead, ClassSandboxes, ClassOther)
	}
	p.Accounts = t.accounts(o.layout)
	p.Held = podsOn(o)
	for _, pod := range p.Held {
		p.Pods = append(p.Pods, ephemeral.Of(pod))
	}
	return p
}

// partsOf are all parts of an index.
func partsOf(v *index.View) iter.Seq2[index.Key, index.PartView] {
	return func(yield func(index.Key, index.PartView) bool) {
		for _, owner := range v.Owners {
			for _, p := range owner.Parts {
				if !yield(index.Key{Kind: owner.Kind, ID: owner.ID, Part: p.Name}, p) {
					return
				}
			}
		}
	}
}

// figureIn is a part of an index; the zero value if there is none.
func figureIn(v *index.View, key index.Key) index.PartView {
	owner, _ := v.Owner(key.Kind, key.ID)
	part, _ := owner.Part(key.Part)
	return part
}

// usageOf is a part's figure for an answer, nil without one. Its time is the last moment up to
// which it is known to be unchanged.
func usageOf(p index.PartView) *usage.Usage {
	if p.Figure == nil {
		return nil
	}
	return &usage.Usage{Bytes: unsigned(p.Figure.Bytes), Inodes: unsigned(p.Figure.Inodes), At: p.Unmoved}
}

// sinceOf is the moment before which all writes of containers are in their figures: the earliest
// start of these measurements, or the time up to which nothing has changed since; zero while a
// figure is missing.
func sinceOf(s *survey, v *index.View) time.Time {
	since := s.began
	for _, l := range s.layers {
		if l.layer.Class != snapshot.Container {
			continue
		}
		p := figureIn(v, l.key)
		switch {
		case p.Gone:
		case p.Figure == nil:
			return time.Time{}
		case p.Unmoved.After(p.Figure.Finished): // nothing has changed since
			since = earlier(since, p.Unmoved)
		default:
			since = earlier(since, p.Figure.Started)
		}
	}
	return since
}

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

func storeOf(p fsstats.Place) diskstats.Store {
	whole := usage.Usage{Bytes: p.Filesystem.UsedBytes, At: p.Filesystem.MeasuredAt}
	if used, ok := p.Filesystem.InodesUsed(); ok {
		whole.Inodes = used
	}
	return diskstats.Store{Mountpoint: p.Reported, Device: p.Filesystem.Device.String(), Whole: whole}
}

func factOf(l *layerState, images, containers fsstats.Place) diskstats.Layer {
	fs := *l.filesystem
	mountpoint := fs.Mountpoint
	switch fs.Device {
	case containers.Filesystem.Device:
		mountpoint, fs = containers.Reported, containers.Filesystem
	case images.Filesystem.Device:
		mountpoint, fs = images.Reported, images.Filesystem
	}
	return diskstats.Layer{
		Mountpoint:    mountpoint,
		Used:          l.used,
		CapacityBytes: fs.CapacityBytes,
		InodesTotal:   fs.InodesTotal,
		InodesFree:    fs.InodesFree,
	}
}

// tally adds up usage by filesystem and class.
type tally struct {
	o                        observation
	images, containers, node index.FS
	content                  index.FS
	*lookups
	books map[index.FS]*fsBook
}

// fsBook is the sum for one filesystem.
type fsBook struct {
	Account
	classes map[string]*ClassUsage
}

func newTally(o observation, images, containers fsstats.Place) *tally {
	t := &tally{
		o: o, images: fsOf(images.Filesystem), containers: fsOf(containers.Filesystem),
		lookups: o.survey.lookUp(), books: map[index.FS]*fsBook{},
	}
	t.node, t.content = t.containers, t.images // if their places are unknown now
	if place, ok := o.layout.Get(fsstats.NodeFS); ok {
		t.node = fsOf(place.Filesystem)
	}
	if place, ok := o.layout.Get(fsstats.Content); ok {
		t.content = fsOf(place.Filesystem)
	}
	if o.survey.stored && pathOf(o.layout, fsstats.Content) == "" {
		// The content store exists, but its place and size are unknown.
		t.book(t.content).class(ClassContent).Unmeasured++
	}
	return t
}

// lookups are what each node state looks up in a survey.
type lookups struct {
	// layers are the places of snapshots, as far as the survey knows; foreign are those of other
	// namespaces.
	layers  map[index.Key]*surveyed
	foreign map[index.Key]bool
	// filesystems are those of the layers, as last seen.
	filesystems map[index.FS]fsstats.Filesystem
	// ended are the containers and pods that have ended, by ID and UID.
	ended map[string]bool
}

// lookUp returns a survey's lookups. One that has ended has them ready.
func (s *survey) lookUp() *lookups {
	if s.lookups != nil {
		return s.lookups
	}
	out := &lookups{layers: make(map[index.Key]*surveyed, len(s.layers)), foreign: map[index.Key]bool{}, filesystems: map[index.FS]fsstats.Filesystem{}, ended: endedOf(s)}
	for i := range s.layers {
		l := &s.layers[i]
		if out.layers[l.key] = l; l.layer.Namespace != "" {
			out.foreign[l.key] = true
		}
		if l.filesystem != nil {
			if fs := fsOf(*l.filesystem); out.filesystems[fs].MeasuredAt.Before(l.filesystem.MeasuredAt) {
				out.filesystems[fs] = *l.filesystem
			}
		}
	}
	return out
}

// endedOf are the containers that don't run and the pods without a running one, by ID and UID; none
// until the runtime has answered.
func endedOf(s *survey) map[string]bool {
	ended := map[string]bool{}
	if !s.asked {
		return ended
	}
	alive := map[string]bool{}
	uids := map[string]string{}
	for _, sandbox := range s.workloads.Sandboxes {
		uids[sandbox.ID] = sandbox.UID
		alive[sandbox.UID] = alive[sandbox.UID] || sandbox.Ready
	}
	for _, c := range s.workloads.Containers {
		ended[c.ID] = !c.Running
		alive[uids[c.SandboxID]] = alive[uids[c.SandboxID]] || c.Running
	}
	for _, p := range s.folders.Pods {
		ended[p.UID] = !alive[p.UID]
	}
	for _, l := range s.folders.Logs {
		ended[l.UID] = !alive[l.UID]
	}
	return ended
}

func (t *tally) book(fs index.FS) *fsBook {
	b := t.books[fs]
	if b == nil {
		b = &fsBook{classes: map[string]*ClassUsage{}}
		t.books[fs] = b
	}
	return b
}

func (b *fsBook) class(name string) *ClassUsage {
	c := b.classes[name]
	if c == nil {
		c = &ClassUsage{Class: name}
		b.classes[name] = c
	}
	return c
}

// place is the filesystem that a part counts for. A part that was not located yet counts where its
// kind usually is.
func (t *tally) place(key index.Key, p index.PartView) index.FS {
	if _, ok := t.o.filesystems[p.FS]; ok {
		return p.FS
	}
	if l, ok := t.layers[key]; ok && l.filesystem != nil {
		return fsOf(*l.filesystem)
	}
	switch key.Kind {
	case owners.Image, owners.Unpacking:
		return t.images
	case owners.Container, owners.Sandbox, owners.Other:
		return t.containers
	case owners.Content:
		return t.content
	}
	return t.node
}

// classOf names the class of a part.
func (t *tally) classOf(key index.Key) string {
	if t.foreign[key] {
		return ClassForeign
	}
	switch key.Kind {
	case owners.Image:
		return ClassImages
	case owners.Unpacking:
		return ClassUnpacking
	case owners.Sandbox:
		return ClassSandboxes
	case owners.Content:
		return ClassContent
	case owners.Kubelet:
		return ClassKubelet
	case owners.Volume:
		return ClassLocal
	case owners.Container:
		switch {
		case strings.HasPrefix(key.Part, owners.OpenDeleted):
			return ClassOpen
		case t.ended[key.ID]:
			return ClassDead
		}
		return ClassContainers
	case owners.Pod:
		switch {
		case t.ended[key.ID]:
			return ClassDeadPods
		case key.Part == owners.Logs, strings.HasPrefix(key.Part, owners.ContainerLogs("")):
			return ClassLogs
		case key.Part == owners.Rest:
			return ClassPods
		}
		return ClassVolumes
	}
	return ClassOther
}

func (t *tally) add(key index.Key, p index.PartView) {
	if p.Gone {
		return
	}
	b := t.book(t.place(key, p))
	var used ClassUsage
	if p.Figure != nil {
		used = ClassUsage{Bytes: unsigned(p.Figure.Bytes), Inodes: unsigned(p.Figure.Inodes)}
		if p.Figure.Partial {
			b.Partial++
		}
		if b.Oldest == nil || p.Unmoved.Before(*b.Oldest) {
			b.Oldest = new(p.Unmoved)
		}
	} else {
		b.Unmeasured++
	}
	if key.Kind == owners.Unknown {
		b.Known = append(b.Known, KnownUsage{Path: p.Path, Bytes: used.Bytes, Inodes: used.Inodes})
		return
	}
	c := b.class(t.classOf(key))
	if p.Figure == nil {
		c.Unmeasured++
		return
	}
	c.Bytes = usage.Plus(c.Bytes, used.Bytes)
	c.Inodes = usage.Plus(c.Inodes, used.Inodes)
}

// sum returns the usage of some classes on a filesystem; nil while one of them is not measured,
// since the sum would be too small. Its time is when the kernel was asked about the filesystem: the
// kubelet uses it to decide whether the figures are new (SYN-17, GAP-23).
func (t *tally) sum(f fsstats.Filesystem, classes ...string) *usage.Usage {
	total := usage.Usage{At: f.MeasuredAt}
	b := t.books[fsOf(f)]
	for _, class := range classes {
		if b == nil || b.classes[class] == nil {
			continue
		}
		c := b.classes[class]
		if c.Unmeasured > 0 {
			return nil
		}
		total.Bytes = usage.Plus(total.Bytes, c.Bytes)
		total.Inodes = usage.Plus(total.Inodes, c.Inodes)
	}
	return &total
}

// accounts returns the account of each filesystem in the layout.
func (t *tally) accounts(layout fsstats.Layout) map[fsstats.Device]Account {
	out := map[fsstats.Device]Account{}
	for _, p := range layout.Places {
		f := p.Filesystem
		if _, done := out[f.Device]; done {
			continue
		}
		a := Account{}
		if b := t.books[fsOf(f)]; b != nil {
			a = b.Account
			for _, c := range b.classes {
				a.Classes = append(a.Classes, *c)
				a.OwnedBytes = usage.Plus(a.OwnedBytes, c.Bytes)
				a.OwnedInodes = usage.Plus(a.OwnedInodes, c.Inodes)
			}
		}
		a.UnattributedBytes = signed(f.UsedBytes) - signed(a.OwnedBytes)
		if used, ok := f.InodesUsed(); ok {
			rest := signed(used) - signed(a.OwnedInodes)
			a.UnattributedInodes = &rest
		}
		a.ReservedBytes = f.FreeBytes - min(f.FreeBytes, f.AvailableBytes)
		slices.SortFunc(a.Classes, func(x, y ClassUsage) int {
			return cmp.Or(cmp.Compare(y.Bytes, x.Bytes), cmp.Compare(x.Class, y.Class))
		})
		slices.SortFunc(a.Known, func(x, y KnownUsage) int {
			return cmp.Or(cmp.Compare(y.Bytes, x.Bytes), cmp.Compare(x.Path, y.Path))
		})
		out[f.Device] = a
	}
	return out
}

// podsOn are the pods that the kubelet counts (ACC-5), with the usage of each.
func podsOn(o observation) []ephemeral.PodParts {
	if !o.survey.asked {
		return nil
	}
	use := func(p index.PartView, f *index.Figure) *usage.Usage {
		if f == nil || p.Gone {
			return nil
		}
		return &usage.Usage{Device: o.filesystems[p.FS].Device.String(), Bytes: unsigned(f.Bytes), Inodes: unsigned(f.Inodes), At: f.Finished}
	}
	whole := func(key index.Key) *usage.Usage {
		p := figureIn(o.view, key)
		return use(p, p.Figure)
	}
	files := func(key index.Key) *usage.Usage {
		f, ok := o.seen(key)
		if !ok {
			return nil
		}
		return use(figureIn(o.view, key), &f)
	}
	open := map[string][]usage.Usage{}
	parts := map[string][]index.Key{} // of pods, by UID
	for _, owner := range o.view.Owners {
		for _, p := range owner.Parts {
			key := index.Key{Kind: owner.Kind, ID: owner.ID, Part: p.Name}
			switch {
			case owner.Kind == owners.Pod:
				parts[owner.ID] = append(parts[owner.ID], key)
			case owner.Kind == owners.Container && strings.HasPrefix(p.Name, owners.OpenDeleted):
				if u := use(p, p.Figure); u != nil {
					open[owner.ID] = append(open[owner.ID], *u)
				}
			}
		}
	}
	containers := map[string][]ephemeral.Container{}
	for _, c := range o.survey.workloads.Containers {
		containers[c.SandboxID] = append(containers[c.SandboxID], c)
	}
	// If a pod has several sandboxes, each has its own containers; the pod is one.
	pods := map[string]*ephemeral.PodParts{}
	var order []string
	for _, s := range ephemeral.Current(o.survey.workloads.Sandboxes) {
		p := pods[s.UID]
		if p == nil {
			p = &ephemeral.PodParts{Namespace: s.Namespace, Name: s.Name, UID: s.UID}
			pods[s.UID] = p
			order = append(order, s.UID)
			p.LogFiles = files(index.Key{Kind: owners.Pod, ID: s.UID, Part: owners.Logs})
			p.EtcHosts = files(index.Key{Kind: owners.Pod, ID: s.UID, Part: owners.Rest})
			for _, key := range parts[s.UID] {
				if key.Part == owners.Logs || key.Part == owners.Rest || strings.HasPrefix(key.Part, owners.ContainerLogs("")) {
					if u := whole(key); u != nil {
						p.Besides = append(p.Besides, *u)
					}
					continue
				}
				if figureIn(o.view, key).Gone {
					continue
				}
				plugin, name, _ := strings.Cut(key.Part, "/")
				p.Volumes = append(p.Volumes, ephemeral.VolumeUse{
					Counted: plugin == owners.PluginEmptyDir || plugin == owners.PluginConfigMap, Use: whole(key), Name: name, EmptyDir: plugin == owners.PluginEmptyDir,
				})
			}
		}
		if u := whole(index.Key{Kind: owners.Sandbox, ID: s.ID, Part: owners.Layer}); u != nil {
			p.Besides = append(p.Besides, *u)
		}
		for _, c := range containers[s.ID] {
			p.Containers = append(p.Containers, ephemeral.ContainerUse{
				Name: c.Name, Running: c.Running,
				Layer:       whole(index.Key{Kind: owners.Container, ID: c.ID, Part: owners.Layer}),
				LogFiles:    files(index.Key{Kind: owners.Pod, ID: s.UID, Part: owners.ContainerLogs(c.Name)}),
				OpenDeleted: open[c.ID],
			})
		}
	}
	var out []ephemeral.PodParts
	for _, uid := range order {
		out = append(out, *pods[uid])
	}
	return out
}
