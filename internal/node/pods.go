package node

import (
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/node/owners"
	"github.com/cleave-cri/cleave/usage"
)

// PodEntries are a pod's entries of the ledger. The rules (ACC-n) are those of docs/rules.md.
type PodEntries struct {
	// Containers has every instance, dead ones included.
	Containers []ContainerEntries
	// Volumes are those in the pod's folder.
	Volumes Ledger
	// Rest are its sandboxes, the containers of older ones, its log folders, and the rest of its folder.
	Rest Ledger
	// LogFiles and EtcHosts are what the kubelet counts of Rest: the files directly in the pod's log
	// folder (ACC-10), and its etc-hosts (ACC-22).
	LogFiles, EtcHosts Ledger
}

// ContainerEntries are the entries of a container.
type ContainerEntries struct {
	Name    string
	Running bool
	// Layer is its writable layer (ACC-8), OpenDeleted the deleted files that it has open (ACC-16).
	Layer, OpenDeleted Ledger
	// ImageVolumes are the volumes that its image declares. The kubelet does not count them.
	ImageVolumes Ledger
	// LogFiles are the files directly in its log folder (ACC-9), which all instances share.
	LogFiles Ledger
}

// PodUsage is a pod's local storage.
type PodUsage struct {
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	UID       string `json:"uid"`
	// Kubelet is the pod's usage in the kubelet's summary ("ephemeral-storage", ACC-1), if its
	// figures were as recent as ours; nil if it has no record of the pod (ACC-4). Device is empty: it
	// adds up all filesystems.
	Kubelet *usage.Usage `json:"kubelet,omitempty"`
	// KubeletOn is the same by filesystem, ordered by device.
	KubeletOn []usage.Usage `json:"kubeletOn,omitempty"`
	// HeldOn is what an eviction of the pod frees, by filesystem. It includes what the kubelet does
	// not see, such as dead containers' layers (ACC-3) and deleted files that are still open (ACC-16).
	HeldOn []usage.Usage `json:"heldOn,omitempty"`
	// Unknown is how many figures are missing. If any is, the sums are lower bounds.
	Unknown int `json:"unknown,omitempty"`

	PodEntries `json:"-"`
}

// Usage groups the entries of the pod with this sandbox.
func (p PodEntries) Usage(of Sandbox) PodUsage {
	out := PodUsage{Namespace: of.Namespace, Name: of.Name, UID: of.UID, PodEntries: p, Unknown: p.Volumes.total().Unmeasured}
	held, counted := slices.Concat(p.Volumes, p.Rest), Ledger(nil)
	for _, c := range p.Containers {
		held = append(append(append(held, c.Layer...), c.OpenDeleted...), c.ImageVolumes...)
		switch {
		case c.Layer.total().Measured == 0: // the kubelet leaves out the logs, too
			out.Unknown++
		case c.Running: // ACC-3; the logs count for each instance (ACC-9)
			counted = append(append(counted, c.Layer...), c.LogFiles...)
		}
	}
	if out.HeldOn = held.byDevice(); counted != nil { // ACC-4
		counted = slices.Concat(counted, p.LogFiles, p.EtcHosts, p.EmptyDirs(), p.volumesOf(owners.PluginConfigMap)) // ACC-2
		// The sum includes the inodes of logs (ACC-23), and has the time of its latest part (ACC-7).
		out.Kubelet, out.KubeletOn = counted.Sum(), counted.byDevice()
	}
	return out
}

// EmptyDirs are the pod's emptyDirs on disk.
func (p PodEntries) EmptyDirs() Ledger { return p.volumesOf(owners.PluginEmptyDir) }

func (p PodEntries) volumesOf(plugin string) Ledger {
	return p.Volumes.where(func(e *Entry) bool { return strings.HasPrefix(e.Key.Part, plugin+"/") })
}

// Logs are the log files of the pod and of its containers, ended ones included.
func (p PodEntries) Logs() Ledger {
	logs := slices.Clone(p.LogFiles)
	for i, c := range p.Containers {
		if slices.IndexFunc(p.Containers, func(o ContainerEntries) bool { return o.Name == c.Name }) == i {
			logs = append(logs, c.LogFiles...)
		}
	}
	return logs
}

// runs says whether an instance of a container runs.
func (p PodEntries) runs(container string) bool {
	return slices.ContainsFunc(p.Containers, func(c ContainerEntries) bool { return c.Running && c.Name == container })
}

// Running lists the containers of which an instance runs, each with the entries of all its instances.
func (p PodEntries) Running() (out []ContainerEntries) {
	for _, c := range p.Containers {
		if i := slices.IndexFunc(out, func(o ContainerEntries) bool { return o.Name == c.Name }); i >= 0 {
			out[i].Layer, out[i].OpenDeleted = slices.Concat(out[i].Layer, c.Layer), slices.Concat(out[i].OpenDeleted, c.OpenDeleted)
		} else if c.Running = p.runs(c.Name); c.Running {
			out = append(out, c)
		}
	}
	return out
}

// pods groups the ledger by the pods that the kubelet counts (ACC-5). files returns the figure of a
// part's files as the kubelet counts them.
func (l Ledger) pods(w Workloads, files func(index.Key) (index.Figure, bool)) (out []PodUsage) {
	containers := map[string][]Container{}
	for _, c := range w.Containers {
		containers[c.SandboxID] = append(containers[c.SandboxID], c)
	}
	sandboxes, current, pods := w.current(), map[string]bool{}, map[string]PodEntries{} // a pod may have several sandboxes
	for _, s := range sandboxes {
		folders := l.of(owners.Pod, s.UID)
		filesIn := func(part string) Ledger {
			if found := folders.where(func(e *Entry) bool { return e.Key.Part == part }); found != nil {
				if f, ok := files(found[0].Key); ok {
					entry := found[0]
					entry.Part = &index.PartView{Figure: &f}
					return Ledger{entry}
				}
			}
			return nil
		}
		pod, known := pods[s.UID]
		if !known {
			pod.Volumes = folders.where(func(e *Entry) bool { return podPart(e.Key.Part).Class == ClassVolumes })
			pod.Rest = folders.where(func(e *Entry) bool { return podPart(e.Key.Part).Class != ClassVolumes })
			pod.LogFiles, pod.EtcHosts = filesIn(owners.Logs), filesIn(owners.Rest)
		}
		pod.Rest = append(pod.Rest, l.of(owners.Sandbox, s.ID)...)
		for _, c := range containers[s.ID] {
			own := l.of(owners.Container, c.ID)
			pod.Containers = append(pod.Containers, ContainerEntries{
				Name: c.Name, Running: c.Running, LogFiles: filesIn(owners.ContainerLogs(c.Name)),
				Layer:        own.where(func(e *Entry) bool { return e.Key.Part == owners.Layer }),
				ImageVolumes: own.where(func(e *Entry) bool { return e.Class == ClassImageVolumes }),
				OpenDeleted:  own.where(func(e *Entry) bool { return e.Class == ClassOpen }),
			})
		}
		pods[s.UID], current[s.ID] = pod, true
	}
	for _, s := range w.Sandboxes { // what is left in older sandboxes is held, but not counted
		if pod, ok := pods[s.UID]; ok && !current[s.ID] {
			pod.Rest = append(pod.Rest, l.of(owners.Sandbox, s.ID)...)
			for _, c := range containers[s.ID] {
				pod.Rest = append(pod.Rest, l.of(owners.Container, c.ID)...)
			}
			pods[s.UID] = pod
		}
	}
	for _, s := range sandboxes {
		if pod, ok := pods[s.UID]; ok {
			out = append(out, pod.Usage(s))
			delete(pods, s.UID)
		}
	}
	return out
}

// FoldersOf lists the folders whose space an eviction frees: the pod's layers and its own volumes,
// which are deleted, and its logs, whose folder the kubelet removes a minute later. It leaves out
// mounted volumes, which are not deleted or not on disk. It lists none if they are not all known.
func (s *State) FoldersOf(uid string) (goes, stays []string) {
	uppers := map[string]string{} // by container
	for _, l := range s.Layers {
		uppers[l.ID] = l.Folder
	}
	containers := s.Workloads.Of(uid).Containers
	if len(containers) == 0 {
		return nil, nil
	}
	for _, c := range containers {
		if uppers[c.ID] == "" {
			return nil, nil
		}
		goes = append(goes, uppers[c.ID])
		for _, v := range s.Host.imageVolumes[c.ID] {
			goes = append(goes, v.source)
		}
	}
	for _, p := range s.Folders.Pods {
		for _, v := range p.Volumes {
			if p.UID == uid && !v.Mounted {
				goes = append(goes, v.Path)
			}
		}
	}
	for _, l := range s.Folders.Logs {
		if l.UID == uid {
			stays = append(stays, l.Path)
		}
	}
	return goes, stays
}
