package node

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/node/cluster"
	"github.com/cleave-cri/cleave/internal/node/owners"
	"github.com/cleave-cri/cleave/usage"
)

// Source has the newest state of a node, and can ask its kernel. An [Observer] is one.
type Source interface {
	State() *State
	// FilesystemOf asks the kernel for the filesystem of a path, now.
	FilesystemOf(path string) (fsstats.Filesystem, error)
}

// Live is the node as it is now: its newest state, its kernel, its kubelet and its pods.
type Live struct {
	Source
	*cluster.Kubernetes
}

var errNoLayout = errors.New("the filesystem layout is unknown")

// RoleOf is the role whose filesystem a signal is about.
func RoleOf(s engine.Signal) fsstats.Role {
	role, _, _ := strings.Cut(string(s), ".")
	return fsstats.Role(role)
}

// Filesystem asks the kernel about the filesystem of a signal. It fails for one that does not answer,
// or was replaced since the node state was made.
func (l Live) Filesystem(signal engine.Signal) (fsstats.Filesystem, error) {
	s, role := l.State(), RoleOf(signal)
	place, ok := s.Layout.Get(role)
	if !ok || place.Missing {
		return fsstats.Filesystem{}, fmt.Errorf("the location of %s is unknown", role)
	}
	for _, stuck := range s.Stuck {
		if stuck.Role == role {
			return fsstats.Filesystem{}, fmt.Errorf("%s does not answer: %w", role, stuck.Problem)
		}
	}
	f, err := l.FilesystemOf(place.Path)
	if err == nil && f.Device != place.Filesystem.Device {
		err = fmt.Errorf("%s is another filesystem now", place.Path)
	}
	return f, err
}

// Lacks is how much more of its space or inodes a signal's filesystem needs to be a margin above the
// kubelet's threshold, or else above cleave's line. It is 0 or less if it is that far, or not known.
func (l Live) Lacks(signal engine.Signal) int64 {
	now, err := l.Poll()
	if err != nil {
		return 0
	}
	return l.State().lacks(signal, now.Observe())
}

func (s *State) lacks(signal engine.Signal, seen engine.Observations) int64 {
	at, known := s.Layout.Get(RoleOf(signal))
	if !known || Detected(s.Layout) == nil {
		return 0
	}
	f, o := assessment.Filesystem{Lines: s.Lines}, seen[signal]
	f.Capacity, f.Available = history.Amount{Bytes: o.Capacity, Inodes: o.Capacity}, history.Amount{Bytes: o.Available, Inodes: o.Available}
	for _, p := range s.Layout.Places {
		if p.Filesystem.Device == at.Filesystem.Device {
			f.Roles = append(f.Roles, string(p.Role))
		}
	}
	return f.Disk(s.Kubelet.ToAssess(), signal.Resource() == engine.Inodes).Lacks()
}

// LogDir is the folder of the pods' logs.
func (l Live) LogDir() string {
	place, _ := l.State().Layout.Get(fsstats.Logs)
	return place.Configured
}

// HeldOn is what the removal of a pod would free on a signal's filesystem; ok is false if that is not known.
func (l Live) HeldOn(signal engine.Signal, uid string) (bytes uint64, ok bool) {
	s := l.State()
	place, known := s.Layout.Get(RoleOf(signal))
	t := Group(s.Ledger, func(e *Entry) (bool, bool) {
		return true, known && e.Owner.UID == uid && e.Device == place.Filesystem.Device && !neverFreed(e.Class)
	})[true]
	return t.Bytes, t.Measured > 0 && t.Unmeasured == 0
}

// Poll measures nodefs, imagefs and containerfs, which takes some microseconds.
func (l Live) Poll() (*engine.Summary, error) {
	var stats [3]*engine.FSStats
	for i, signal := range [...]engine.Signal{engine.NodeFSAvailable, engine.ImageFSAvailable, engine.ContainerFSAvailable} {
		if signal == engine.ContainerFSAvailable && l.State().oneStore() {
			stats[i] = new(*stats[i-1])
			break
		}
		f, err := l.Filesystem(signal)
		if err != nil {
			return nil, err
		}
		stats[i] = Filesystem(f)
	}
	return &engine.Summary{NodeFS: stats[0], ImageFS: stats[1], ContainerFS: stats[2]}, nil
}

// oneStore says that images and writable layers are in one folder, which answers.
func (s *State) oneStore() bool {
	images, _ := s.Layout.Get(fsstats.ImageFS)
	containers, ok := s.Layout.Get(fsstats.ContainerFS)
	return ok && !containers.Missing && len(s.Stuck) == 0 && containers.Path == images.Path
}

// Observation is the controller's input, with the signals and pods that were left out of it.
type Observation struct {
	control.Observed
	// Missing are the signals that have no threshold at the moment.
	Missing []engine.Signal
	// LeftOut are the pods that are not ranked, each with the reason.
	LeftOut []Unranked
}

// Observing says what the controller is told of pods and thresholds.
type Observing struct {
	// FromRuntime takes the pods from the runtime, and not from Kubernetes.
	FromRuntime bool
	// ImagesUnwatched says that the kubelet takes the disk of the writable layers for that of the images too.
	ImagesUnwatched bool
}

// Observe returns the controller's input; the caller fills in Images and Since.
func (l Live) Observe(how Observing) (o Observation) {
	s := l.State()
	if o.Input, o.Err = l.input(s); o.Err != nil {
		o.Err = fmt.Errorf("observe the node: %w", o.Err)
		return o
	}
	switch {
	case s.Outdated(o.Input.Now):
	case how.FromRuntime:
		o.Input.Pods = Sandboxes(s.Workloads.current(), s.Workloads.Containers)
	default:
		view := l.Pods()
		o.Input.Pods, o.LeftOut = Pods(view, o.Input.Now, cluster.PodsMaxAge)
		for i, p := range o.Input.Pods {
			if known, ok := view.Pod(p.UID, p.Namespace, p.Name); ok && s.Host.pins(known.Pod) {
				o.Input.Pods[i].Pinned = true
			}
		}
	}
	if err := s.Kubelet.Known(); err != nil {
		o.Err = fmt.Errorf("read the thresholds: %w", err)
		return o
	}
	k := s.Kubelet.Settings
	kubelet := engine.Config{Thresholds: s.Kubelet.Thresholds, TransitionPeriod: k.EvictionPressureTransition.Value, MaxPodGraceSeconds: int64(k.EvictionMaxPodGraceSeconds.Value)}
	o.Config, o.Missing = control.Configure(kubelet, *o.Input.Layout, o.Input.Summary.Observe())
	if how.ImagesUnwatched {
		raiseForLayers(o.Config.Thresholds, kubelet, *o.Input.Layout, o.Input.Summary)
	}
	o.Incomplete = cmp.Or(s.Support.Lacks(), s.Incomplete())
	return o
}

// raiseForLayers gives the disk of writable layers the lines that it has for a kubelet which applies its thresholds of imagefs there.
func raiseForLayers(lines []engine.Threshold, kubelet engine.Config, layout engine.Detected, now *engine.Summary) {
	seen := engine.Detected{ImageApart: layout.ContainerOffNode}
	if layout.ContainerOffNode {
		kubelet.Thresholds, _ = engine.WithContainerFS(kubelet.Thresholds, engine.Dedicated)
	}
	one, _ := control.Configure(kubelet, seen, (&engine.Summary{NodeFS: now.NodeFS, ImageFS: now.ContainerFS, ContainerFS: now.ContainerFS}).Observe())
	for i, t := range lines {
		for _, raised := range one.Thresholds {
			onLayers := RoleOf(t.Signal) == fsstats.ContainerFS || RoleOf(t.Signal) == fsstats.NodeFS && !layout.ContainerOffNode
			if onLayers && raised.Signal == t.Signal && raised.Hard() == t.Hard() {
				lines[i].Value = raised.Value
			}
		}
	}
}

// input is the engine's input without the pods' specifications: the filesystems now, and the pods'
// usage as of s. Usage that is outdated is left out, so that no pod is ranked by it.
func (l Live) input(s *State) (in engine.Input, err error) {
	in = engine.Input{Now: time.Now(), Layout: s.Detected()}
	if s.Facts.Images.Guessed {
		return in, errors.New("the runtime has not reported its image filesystem yet")
	}
	if in.Layout == nil {
		return in, errNoLayout
	}
	if in.Summary, err = l.Poll(); err != nil || s.Outdated(in.Now) {
		return in, err
	}
	nodefs, _ := s.Layout.Get(fsstats.NodeFS)
	containerfs, _ := s.Layout.Get(fsstats.ContainerFS)
	added := s.Ledger.added()
	lasting := added.lastingData(s.Layout)
	for _, pod := range s.Pods {
		stats := podStatsOn(pod, nodefs.Filesystem.Device, containerfs.Filesystem.Device)
		stats.Volumes = append(stats.Volumes, lasting[pod.UID]...)
		in.Summary.Pods = append(in.Summary.Pods, stats)
	}
	if s.Incomplete() != "" {
		return in, nil // an owner that is not known yet would count as no one
	}
	// For the engine, usage is unattributed unless it can be reclaimed or counts for a pod.
	beyond := s.Ledger.where(func(e *Entry) bool {
		ofContainer := e.Class == ClassContainers || e.Class == ClassOpen || e.Class == ClassImageVolumes
		return neverFreed(e.Class) || ofContainer && e.Device != nodefs.Filesystem.Device && e.Device != containerfs.Filesystem.Device
	})
	for _, f := range []struct {
		bytes, inodes engine.Signal
		now           *engine.FSStats
	}{
		{engine.NodeFSAvailable, engine.NodeFSInodesFree, in.Summary.NodeFS},
		{engine.ImageFSAvailable, engine.ImageFSInodesFree, in.Summary.ImageFS},
		{engine.ContainerFSAvailable, engine.ContainerFSInodesFree, in.Summary.ContainerFS},
	} {
		place, _ := s.Layout.Get(RoleOf(f.bytes))
		here := func(e *Entry) bool { return e.Device == place.Filesystem.Device }
		account, there := s.Accounts[place.Filesystem.Device], beyond.where(here)
		owned := account.owned().minus(there.total().amount()).plus(added.where(here).total().amount())
		who := suspects(there.where(func(e *Entry) bool { return e.Owner.UID == "" }))
		in.Unattributed = append(in.Unattributed, engine.Unattributed{Signal: f.bytes, Bytes: unattributed(*f.now.UsedBytes, owned.bytes), Who: who})
		if f.now.InodesUsed != nil {
			in.Unattributed = append(in.Unattributed, engine.Unattributed{Signal: f.inodes, Bytes: unattributed(*f.now.InodesUsed, owned.inodes)})
		}
	}
	return in, nil
}

// suspects are the largest writers among some entries.
func suspects(l Ledger) (out []engine.Suspect) {
	for owner, t := range Group(l, func(e *Entry) (Owner, bool) { return *e.Owner, e.Key.Kind == owners.Writer || e.Class == ClassLocal }) {
		out = append(out, engine.Suspect{Name: owner.String(), Bytes: clamp.Int64(t.Bytes)})
	}
	slices.SortFunc(out, func(a, b engine.Suspect) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(a.Name, b.Name))
	})
	return out[:min(len(out), 3)]
}

// Outdated says that the pods' usage is too old to rank them by it.
func (s *State) Outdated(now time.Time) bool { return now.Sub(s.ReadAt) > cluster.PodsMaxAge }

// unattributed is how much of the present usage is unattributed. The account is slightly older: what was
// written since, and what has no figure yet, counts as unattributed until it is measured, so that
// no pod is evicted for bytes whose owner is not known.
func unattributed(used uint64, owned int64) int64 { return max(clamp.Int64(used)-owned, 0) }

// Has says whether a role is on the filesystem of a signal.
func (l Live) Has(signal engine.Signal, role fsstats.Role) bool {
	layout := l.State().Layout
	at, okA := layout.Get(RoleOf(signal))
	with, okB := layout.Get(role)
	return okA && okB && !at.Missing && !with.Missing && at.Filesystem.Device == with.Filesystem.Device
}

// LayerBytes is the usage of containers and sandboxes on the filesystem of a signal, by ID.
func (l Live) LayerBytes(signal engine.Signal) map[string]int64 {
	s, out := l.State(), map[string]int64{}
	place, ok := s.Layout.Get(RoleOf(signal))
	for _, layer := range s.Layers {
		if ok && layer.Bytes != nil && layer.Filesystem == place.Filesystem.ID() {
			out[layer.ID] = *layer.Bytes
		}
	}
	return out
}

// UsageOf is what a container or a sandbox has on each filesystem, without its logs.
func (s *State) UsageOf(id string) []usage.Usage {
	return slices.Concat(s.Ledger.of(owners.Container, id), s.Ledger.of(owners.Sandbox, id)).byDevice()
}

// DiskIDs maps signals to the names of their filesystems.
func (s *State) DiskIDs() map[engine.Signal]string {
	out := map[engine.Signal]string{}
	for _, signal := range engine.Signals() {
		if place, ok := s.Layout.Get(RoleOf(signal)); ok && !place.Missing {
			out[signal] = place.Filesystem.ID()
		}
	}
	return out
}
