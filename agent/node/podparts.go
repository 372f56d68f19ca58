package node

import (
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/agent/node/ephemeral"
	"github.com/cleave-cri/cleave/agent/node/owners"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/usage"
)

// pods groups the ledger by the pods that the kubelet counts (ACC-5). files returns the figure of a
// part's files as the kubelet counts them.
func (l Ledger) pods(w Workloads, files func(index.Key) (index.Figure, bool)) (out []ephemeral.PodParts) {
	containers := map[string][]ephemeral.Container{}
	for _, c := range w.Containers {
		containers[c.SandboxID] = append(containers[c.SandboxID], c)
	}
	at := map[string]int{} // a pod may have several sandboxes, each with containers of its own
	for _, s := range ephemeral.Current(w.Sandboxes) {
		folders := l.of(owners.Pod, s.UID)
		counted := func(part string) *usage.Usage {
			if e := folders.part(part); e != nil {
				if f, ok := files(e.Key); ok {
					return e.usageBy(&f)
				}
			}
			return nil
		}
		if _, ok := at[s.UID]; !ok {
			at[s.UID] = len(out)
			pod := ephemeral.PodParts{Namespace: s.Namespace, Name: s.Name, UID: s.UID, LogFiles: counted(owners.Logs), EtcHosts: counted(owners.Rest)}
			pod.Volumes, pod.Besides = folders.podFolders()
			out = append(out, pod)
		}
		pod := &out[at[s.UID]]
		if u := l.of(owners.Sandbox, s.ID).part(owners.Layer).usage(); u != nil {
			pod.Besides = append(pod.Besides, *u)
		}
		for _, c := range containers[s.ID] {
			own := l.of(owners.Container, c.ID)
			use := ephemeral.ContainerUse{Name: c.Name, Running: c.Running, Layer: own.part(owners.Layer).usage(), LogFiles: counted(owners.ContainerLogs(c.Name))}
			for i := range own {
				if u := own[i].usage(); u != nil && own[i].Class == ClassOpen {
					use.OpenDeleted = append(use.OpenDeleted, *u)
				}
			}
			pod.Containers = append(pod.Containers, use)
		}
	}
	return out
}

// podFolders divides the entries of a pod's folders into volumes and the rest.
func (l Ledger) podFolders() (volumes []ephemeral.VolumeUse, rest []usage.Usage) {
	for i := range l {
		switch e, u := &l[i], l[i].usage(); {
		case e.Part.Gone:
		case podPart(e.Key.Part).Class == ClassVolumes:
			plugin, name, _ := strings.Cut(e.Key.Part, "/")
			emptyDir := plugin == owners.PluginEmptyDir
			volumes = append(volumes, ephemeral.VolumeUse{Counted: emptyDir || plugin == owners.PluginConfigMap, Use: u, Name: name, EmptyDir: emptyDir})
		case u != nil:
			rest = append(rest, *u)
		}
	}
	return volumes, rest
}

// part finds a part among the entries of one owner; nil if there is none.
func (l Ledger) part(name string) *Entry {
	if i := slices.IndexFunc(l, func(e Entry) bool { return e.Key.Part == name }); i >= 0 {
		return &l[i]
	}
	return nil
}

// usage is nil if there is no entry, or no figure.
func (e *Entry) usage() *usage.Usage {
	if e == nil {
		return nil
	}
	return e.usageBy(e.Part.Figure)
}

func (e *Entry) usageBy(f *index.Figure) *usage.Usage {
	if f == nil || e.Part.Gone {
		return nil
	}
	return &usage.Usage{Device: e.Device.String(), Bytes: unsigned(f.Bytes), Inodes: unsigned(f.Inodes), At: f.Finished}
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
