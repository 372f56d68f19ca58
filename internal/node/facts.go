package node

import (
	"cmp"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// Disk is one of the node's filesystems, with its roles and usage.
type Disk struct {
	fsstats.Filesystem
	Roles []fsstats.Role `json:"roles"`
	Account
	// Lines say when it is short where the kubelet has no threshold.
	Lines assessment.Lines `json:"lines"`
	// Top is the mountpoint that shows most of it. [State.Disks] leaves it out, since it takes a search of all mounts.
	Top string `json:"top,omitempty"`
	// Stuck says that it does not answer, so that its figures are old.
	Stuck bool `json:"stuck,omitempty"`
}

// Label names it for people. Those in memory have no device to tell them apart.
func (d Disk) Label() string {
	if d.Type == "tmpfs" {
		return "tmpfs on " + termtext.Name(cmp.Or(d.Top, d.Mountpoint))
	}
	return cmp.Or(d.Source, d.Device.String())
}

// Disks lists each filesystem once, in the order in which the roles name them.
func (s *State) Disks() (out []Disk) {
	for _, place := range s.Layout.Places {
		device := place.Filesystem.Device
		i := slices.IndexFunc(out, func(d Disk) bool { return d.Device == device })
		if i < 0 {
			i, out = len(out), append(out, Disk{Filesystem: place.Filesystem, Account: s.Accounts[device], Lines: s.Lines})
		}
		out[i].Roles = append(out[i].Roles, place.Role)
		out[i].Stuck = out[i].Stuck || slices.ContainsFunc(s.Stuck, func(stuck fsstats.Standing) bool {
			return stuck.Role == place.Role && (stuck.Last == nil || stuck.Last.Filesystem.Device == device)
		})
	}
	return out
}

// ToAssess are the facts that a state has. Without holders they give lines and states, but no causes.
func (s *State) ToAssess(holders []Holder, now time.Time) assessment.Facts {
	facts := assessment.Facts{Kubelet: s.Kubelet.ToAssess(), History: s.History}
	for _, d := range s.Disks() {
		f := d.ToAssess(holders, now)
		f.PerSecond = s.Rates.of(HolderID{f.Device, HolderNone})
		for i, h := range f.Holders {
			if h.ID != HolderNone {
				f.Holders[i].PerSecond = s.Rates.of(HolderID{f.Device, h.ID})
			}
			if h.Pod.UID != "" {
				f.Holders[i].Workload = s.WorkloadOf(h.Pod.UID, h.Pod.Namespace, h.Pod.Name)
			}
		}
		facts.Filesystems = append(facts.Filesystems, f)
	}
	return facts
}

// WorkloadOf names a pod's topmost controller, such as "Deployment shop/web"; empty if none is known.
func (s *State) WorkloadOf(uid, namespace, name string) string {
	k, ok := s.KubePods.Pod(uid, namespace, name)
	if !ok || len(k.Pod.Controllers) == 0 {
		return ""
	}
	c := k.Pod.Controllers[len(k.Pod.Controllers)-1]
	return c.Kind + " " + namespace + "/" + c.Name
}

// ToAssess are the facts about the disk, with those of some holders that are on it.
func (d Disk) ToAssess(holders []Holder, now time.Time) assessment.Filesystem {
	f := assessment.Filesystem{Sample: d.Sample(nil, now), Device: d.Device.String(), Lines: d.Lines, Stuck: d.Stuck}
	for _, h := range holders {
		if h.Device != f.Device {
			continue
		}
		holder := assessment.Holder{Part: h.part(), Kind: h.kind(), Writer: h.Writer, Grew: h.Grew}
		if h.UID != "" {
			holder.Pod = assessment.Pod{Namespace: h.Namespace, Name: h.Name, UID: h.UID}
		}
		f.Holders = append(f.Holders, holder)
	}
	slices.SortFunc(f.Holders, func(a, b assessment.Holder) int { return cmp.Compare(a.ID, b.ID) })
	return f
}

// kind is what the controller would call its growth.
func (h Holder) kind() engine.GrowerKind {
	switch {
	case h.UID != "":
		return engine.PodGrower
	case len(h.Parts) == 0:
		return engine.HostGrower
	case h.Parts[0].Class == ClassHostPath, h.Parts[0].Class == ClassLocal:
		return engine.EarlierGrower
	case neverFreed(h.Parts[0].Class):
		return engine.HostGrower
	}
	return engine.RuntimeGrower
}

// ToAssess are the facts about the kubelet.
func (k Kubelet) ToAssess() assessment.Kubelet {
	found := k.Settings != nil
	return assessment.Kubelet{Found: found, Thresholds: k.Thresholds, Assumed: !found || k.Problem != nil, SeesContainerFS: found && k.Settings.SeesContainerFS()}
}

// EvictionNear says whether the kubelet may soon evict pods for a disk.
func (l Live) EvictionNear() bool { return l.State().ToAssess(nil, time.Now()).EvictionNear() }
