package observe

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/agent/observe/owners"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/usage"
)

// HolderID tells holders apart.
type HolderID struct{ device, who string }

// ID identifies the holder on its filesystem.
func (h Holder) ID() HolderID { return HolderID{h.Device, cmp.Or(h.UID, h.Name)} }

// Holders lists who uses the node's filesystems, in no order. It does not block.
func (o *Observer) Holders() []Holder {
	state, s := o.newest.Load(), o.surveyed.Load()
	images, okImages := state.Layout.Get(fsstats.ImageFS)
	containers, okContainers := state.Layout.Get(fsstats.ContainerFS)
	if !okImages || !okContainers || !s.asked {
		return nil
	}
	b := holderBook{
		t:    newTally(observation{survey: s, layout: state.Layout, filesystems: o.known(s)}, images, containers),
		pods: podsByPart(s), held: map[HolderID]*Holder{},
	}
	for key, part := range partsOf(o.index.View()) {
		b.add(key, part)
	}
	out := make([]Holder, 0, len(b.held))
	for _, h := range b.held {
		slices.SortFunc(h.Parts, func(x, y HeldPart) int {
			return cmp.Or(cmp.Compare(y.Bytes, x.Bytes), cmp.Compare(x.Class, y.Class), cmp.Compare(x.Name, y.Name))
		})
		out = append(out, *h)
	}
	for device, a := range state.Accounts {
		h := Holder{Name: HolderNone, Device: device.String(), Bytes: unsigned(a.UnattributedBytes), AtLeast: a.Unmeasured > 0}
		if a.UnattributedInodes != nil {
			h.Inodes = unsigned(*a.UnattributedInodes)
		}
		out = append(out, h)
	}
	for i := range out {
		out[i].Grew = o.growth.of(out[i])
	}
	return out
}

// podsByPart are the pods of containers, sandboxes and folders: by the ID of each, and by UID.
func podsByPart(s *survey) map[string]Holder {
	pods := map[string]Holder{}
	for _, f := range s.folders.Logs { // of pods that the runtime no longer has, too
		if namespace, name, uid, ok := owners.ParseLogFolder(f.Path[strings.LastIndex(f.Path, "/")+1:]); ok {
			pods[uid] = Holder{Namespace: namespace, Name: name, UID: uid}
		}
	}
	for _, sandbox := range s.workloads.Sandboxes {
		pod := Holder{Namespace: sandbox.Namespace, Name: sandbox.Name, UID: sandbox.UID}
		pods[sandbox.ID], pods[sandbox.UID] = pod, pod
	}
	for _, c := range s.workloads.Containers {
		if pod, ok := pods[c.SandboxID]; ok {
			pods[c.ID] = pod
		}
	}
	return pods
}

// holderBook adds up figures by holder.
type holderBook struct {
	t    *tally
	pods map[string]Holder
	held map[HolderID]*Holder
}

func (b *holderBook) add(key index.Key, p index.PartView) {
	if p.Gone || key.Kind == owners.Unknown {
		return
	}
	h, part := b.whose(key)
	h.Device = b.t.o.filesystems[b.t.place(key, p)].Device.String()
	id := h.ID()
	if b.held[id] == nil {
		b.held[id] = &h
	}
	at := b.held[id]
	if p.Figure == nil {
		at.AtLeast = true
		return
	}
	at.AtLeast = at.AtLeast || p.Figure.Partial
	part.Bytes, part.Inodes, part.Count, part.Path = unsigned(p.Figure.Bytes), unsigned(p.Figure.Inodes), 1, p.Path
	if l, ok := b.t.layers[key]; ok && part.Path == "" {
		part.Path = l.folders.Upper
	}
	if part.Path != "" && part.Class != ClassOpen {
		part.Folders = []string{part.Path}
	}
	at.Bytes, at.Inodes = usage.Plus(at.Bytes, part.Bytes), usage.Plus(at.Inodes, part.Inodes)
	i := slices.IndexFunc(at.Parts, func(have HeldPart) bool { return have.Class == part.Class && have.Name == part.Name })
	if i < 0 {
		at.Parts = append(at.Parts, part)
		return
	}
	have := &at.Parts[i]
	have.Bytes, have.Inodes, have.Path = usage.Plus(have.Bytes, part.Bytes), usage.Plus(have.Inodes, part.Inodes), ""
	have.Count++
	have.Folders = append(have.Folders, part.Folders...)
}

// whose says whom a part belongs to, and what it is.
func (b *holderBook) whose(key index.Key) (h Holder, part HeldPart) {
	part.Class = b.t.classOf(key)
	switch key.Kind {
	case owners.Image, owners.Unpacking, owners.Content:
		h.Name = HolderImages
	case owners.Kubelet:
		h.Name = HolderKubelet
	case owners.Volume:
		h.Name = key.ID
	case owners.Container, owners.Sandbox, owners.Pod:
		if h = b.pods[key.ID]; h.Name == "" {
			h.Name = string(key.Kind) + " " + key.ID
		}
		if key.Kind == owners.Pod {
			part = podPart(key.Part)
		}
	default:
		h.Name = HolderOther
	}
	return h, part
}

// podPart is the class of a part of a pod's folders, whether or not the pod has ended.
func podPart(name string) HeldPart {
	switch {
	case name == owners.Logs, strings.HasPrefix(name, owners.ContainerLogs("")):
		return HeldPart{Class: ClassLogs}
	case name == owners.Rest:
		return HeldPart{Class: ClassPods}
	}
	_, volume, _ := strings.Cut(name, "/")
	return HeldPart{Class: ClassVolumes, Name: volume}
}

// growthOver is the time over which growth is told: between it and half of it.
const growthOver = 10 * time.Minute

// growthBook keeps what each holder had some minutes ago.
type growthBook struct {
	mu           sync.Mutex
	older, newer heldAt // guarded by mu

	// began is when holders were first to be noted; used by one goroutine only.
	began time.Time
}

// heldAt is what holders had at a time.
type heldAt struct {
	at   time.Time
	held map[HolderID]had
}

type had struct {
	bytes, inodes uint64
	known         bool
}

// due says whether it is time to note what the holders have.
func (b *growthBook) due(now time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return now.Sub(b.newer.at) >= growthOver/2
}

// keep notes what the holders have.
func (b *growthBook) keep(now time.Time, list []Holder) {
	held := make(map[HolderID]had, len(list))
	for _, h := range list {
		held[h.ID()] = had{h.Bytes, h.Inodes, !h.AtLeast}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.older = b.newer; b.older.at.IsZero() {
		b.older = heldAt{now, held}
	}
	b.newer = heldAt{now, held}
}

// of is a holder's growth, nil if it is not known. A holder that was not there has grown from
// nothing.
func (b *growthBook) of(h Holder) *Growth {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, then := range []heldAt{b.older, b.newer} {
		was, there := then.held[h.ID()]
		if !then.at.IsZero() && (was.known || !there) {
			return &Growth{Bytes: signed(h.Bytes) - signed(was.bytes), Inodes: signed(h.Inodes) - signed(was.inodes), Since: then.at}
		}
	}
	return nil
}

// watchGrowth notes from time to time what the holders have, the first time when all is measured.
func (o *Observer) watchGrowth(now time.Time) {
	state := o.newest.Load()
	if state.MeasuredAt.IsZero() || !state.Listed || !o.growth.due(now) {
		return
	}
	if o.growth.began.IsZero() {
		o.growth.began = now
	}
	for _, a := range state.Accounts {
		if a.Unmeasured > 0 && now.Sub(o.growth.began) < passSlow {
			return
		}
	}
	o.growth.keep(now, o.Holders())
}
