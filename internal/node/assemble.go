package node

import (
	"maps"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/node/owners"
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
	// files returns the figure of a part's files, as the kubelet counts them.
	files func(index.Key) (index.Figure, bool)
	// openOn is the device of each part for deleted files, by its name.
	openOn map[string]fsstats.Device
	// written is what the trackers have found, pulls are those in progress.
	written Ledger
	pulls   []*pull
}

// filesystemOf is the filesystem of a role, or the other one while that is unknown.
func (o observation) filesystemOf(role fsstats.Role, other index.FS) index.FS {
	if place, ok := o.layout.Get(role); ok {
		return fsOf(place.Filesystem)
	}
	return other
}

// wholeVolumes are the entries of the volumes that have a filesystem to themselves: all that is used of it.
func (o observation) wholeVolumes(known *lookups) (out Ledger) {
	for _, v := range o.survey.host.volumes {
		i := slices.IndexFunc(o.layout.Places, func(p fsstats.Place) bool { return p.Role == fsstats.Volume && p.Filesystem.Device == v.spot.Device })
		if !v.whole || i < 0 {
			continue
		}
		f := o.layout.Places[i].Filesystem
		part := &index.PartView{Name: owners.Files, FS: fsOf(f), Unmoved: f.MeasuredAt, Figure: &index.Figure{
			Bytes: clamp.Int64(f.UsedBytes), Inodes: usedOf(f).inodes, Started: f.MeasuredAt, Finished: f.MeasuredAt, How: "statfs",
		}}
		out = append(out, Entry{
			Key: index.Key{Kind: owners.WholeVolume, ID: v.path, Part: part.Name}, Part: part, FS: part.FS, Device: f.Device, Located: true,
			Owner: known.ownerOf(owners.WholeVolume, v.path), Class: ClassLocal, Name: v.label(), Folder: v.path,
		})
	}
	return out
}

// A layer is measured when it is created, before its container has run. So a figure that shows it
// empty is not reported until another one can have been taken.
const (
	emptyLayerBytes = 64 << 10
	startingFor     = 4 * time.Second
)

// assemble creates a node state. It returns nil if the filesystem of images or of containers is
// unknown, unless a survey has found that the machine has neither.
func assemble(o observation) *State {
	images, okImages := o.layout.Get(fsstats.ImageFS)
	containers, okContainers := o.layout.Get(fsstats.ContainerFS)
	if onlyDisks := o.survey.asked && o.survey.paths == nil; !onlyDisks && (!okImages || !okContainers) {
		return nil
	}
	s := o.survey
	facts := &diskstats.Facts{
		Images:     storeOf(images),
		Containers: storeOf(containers),
		Devices:    map[string]string{},
		Layers:     map[string]diskstats.Layer{},
	}
	facts.Images.Guessed, facts.Containers.Guessed = s.guessed, s.guessed
	maps.Copy(facts.Devices, s.devices)
	for _, p := range o.layout.Places {
		facts.Devices[p.Reported] = p.Filesystem.Device.String()
	}
	p := &State{Facts: facts, Layout: o.layout, Stuck: o.stuck, Ledger: newLedger(o, fsOf(images.Filesystem), fsOf(containers.Filesystem))}
	p.ReadAt, p.MeasuredAt, p.Cost, p.IndexedAt = s.readAt, s.ended, s.ended.Sub(s.began), o.view.At
	classes := p.Ledger.byClass()
	p.Accounts = p.Ledger.accounts(classes, o.layout)
	if s.paths[fsstats.Content] != "" && pathOf(o.layout, fsstats.Content) == "" {
		// The content store exists, but its place and size are unknown. That leaves no sum of images,
		// and is shown, but the account does not wait for it.
		place, ok := o.layout.Get(fsstats.Content)
		if !ok {
			place = images
		}
		key := classOn{fsOf(place.Filesystem), ClassContent}
		classes[key] = classes[key].plus(Total{Unmeasured: 1})
		a := p.Accounts[place.Filesystem.Device]
		a.Classes = p.Ledger.account(classes, place.Filesystem).Classes
		p.Accounts[place.Filesystem.Device] = a
	}
	for _, l := range s.layers {
		if l.layer.Class == snapshot.Container && l.filesystem != nil {
			facts.Layers[l.layer.ContainerID] = factOf(*l.filesystem, usageOf(l.layer, figureIn(o.view, l.key)), images, containers)
		}
	}
	if !s.readAt.IsZero() {
		imagesOn, containersOn := images.Filesystem, containers.Filesystem
		if s.pool != nil {
			imagesOn, containersOn = *s.pool, *s.pool
		}
		facts.Images.Used = classes.usage(imagesOn, ClassImages, ClassUnpacking, ClassContent)
		facts.Containers.Used = classes.usage(containersOn, ClassContainers, ClassDead, ClassSandboxes, ClassOther)
	}
	if facts.Containers.Used != nil { // otherwise an older sum stands in, for instance until a new sandbox is measured
		p.Since = sinceOf(s, o.view)
	}
	p.Pods = p.Ledger.pods(s.workloads, o.files)
	return p
}

// figureIn is a part of an index; the zero value if there is none.
func figureIn(v *index.View, key index.Key) index.PartView {
	owner, _ := v.Owner(key.Kind, key.ID)
	part, _ := owner.Part(key.Part)
	return part
}

// usageOf is a writable layer's figure for an answer, nil without one. Its time is the last moment
// up to which it is known to be unchanged.
func usageOf(l snapshot.Layer, p index.PartView) *usage.Usage {
	if p.Figure == nil {
		return nil
	}
	used := &usage.Usage{Bytes: clamp.Uint64(p.Figure.Bytes), Inodes: clamp.Uint64(p.Figure.Inodes), At: p.Unmoved}
	if age := time.Since(l.CreatedAt); used.Bytes < emptyLayerBytes && age >= 0 && age < startingFor {
		return nil
	}
	if l.Snapshotter == snapshot.Blockfile {
		// As containerd reports it. The file has its full size from the start, and the
		// kubelet would evict pods for their limits that have written nothing.
		used.Bytes = 0
	}
	return used
}

// sinceOf is the moment before which all writes of containers are in their figures: the earliest
// start of these measurements, or the time up to which nothing has changed since; zero while a
// figure is missing.
func sinceOf(s *survey, v *index.View) time.Time {
	times := []time.Time{s.began}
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
			times = append(times, p.Unmoved)
		default:
			times = append(times, p.Figure.Started)
		}
	}
	return slices.MinFunc(times, time.Time.Compare)
}

func storeOf(p fsstats.Place) diskstats.Store {
	inodes, _ := p.Filesystem.InodesUsed()
	whole := usage.Usage{Bytes: p.Filesystem.UsedBytes, Inodes: inodes, At: p.Filesystem.MeasuredAt}
	return diskstats.Store{Mountpoint: p.Reported, Device: p.Filesystem.Device.String(), Whole: whole}
}

func factOf(fs fsstats.Filesystem, used *usage.Usage, images, containers fsstats.Place) diskstats.Layer {
	mountpoint := fs.Mountpoint
	switch fs.Device {
	case containers.Filesystem.Device:
		mountpoint, fs = containers.Reported, containers.Filesystem
	case images.Filesystem.Device:
		mountpoint, fs = images.Reported, images.Filesystem
	}
	return diskstats.Layer{
		Mountpoint:    mountpoint,
		Used:          used,
		CapacityBytes: fs.CapacityBytes,
		InodesTotal:   fs.InodesTotal,
		InodesFree:    fs.InodesFree,
	}
}
