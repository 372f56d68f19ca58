package node

import (
	"cmp"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/node/owners"
	"github.com/cleave-cri/cleave/kube"
)

// lookups are what each node state looks up in a survey.
type lookups struct {
	// layers are the snapshots, by their keys in the index.
	layers map[index.Key]*surveyed
	// pods are the pods of containers, sandboxes and folders: by the ID of each, and by UID.
	pods map[string]*Owner
	// filesystems are those of the layers and the further ones, as last seen.
	filesystems map[index.FS]fsstats.Filesystem
	// ended are the containers and pods that have ended, by ID and UID.
	ended map[string]bool
	// volumes are the local volumes, by path.
	volumes map[string]*volume
	// authors are the pods of sandboxes, by UID.
	authors map[string]author
}

// author is a pod as the writer of data that outlasts it.
type author struct {
	Owner
	// workload is its CronJob, or else its controller; empty if it has none, or that is not known.
	workload string
	// series has its data once it has ended; empty unless it is one of several runs.
	series string
}

func (l *lookups) runs(uid string) bool { return l.pods[uid] != nil && !l.ended[uid] }

// authorOf is the owner of what some authors have written, and its workload if they have only one. Those that run have
// taken over from those that have ended.
func (l *lookups) authorOf(list []author, otherwise string) (_ Owner, workload string) {
	ended := func(a author) bool { return a.UID != "" && !l.runs(a.UID) }
	if running := slices.DeleteFunc(slices.Clone(list), ended); len(running) > 0 {
		list = running
	}
	var all []Owner
	for _, a := range list {
		if workload = a.workload; ended(a) {
			if a.Owner = (Owner{Name: cmp.Or(a.series, a.String()+" (gone)")}); a.series != "" && a.series != workload {
				workload = ""
			}
		}
		all = append(all, a.Owner)
	}
	if slices.ContainsFunc(list, func(a author) bool { return a.workload != workload }) {
		workload = ""
	}
	return oneOf(all, otherwise), workload
}

// lookUp returns a survey's lookups. One that has ended has them ready.
func (s *survey) lookUp() *lookups {
	if s.lookups != nil {
		return s.lookups
	}
	out := &lookups{layers: make(map[index.Key]*surveyed, len(s.layers)), pods: podsByID(s), filesystems: map[index.FS]fsstats.Filesystem{}, ended: endedOf(s)}
	out.volumes = make(map[string]*volume, len(s.host.volumes))
	for _, v := range s.host.volumes {
		out.volumes[v.path] = v
	}
	out.authors = make(map[string]author, len(s.workloads.Sandboxes))
	for _, sandbox := range s.workloads.Sandboxes {
		series, scheduled := kube.SeriesOf(sandbox.Namespace, sandbox.Job, sandbox.CreatedAt)
		a := author{Owner: *out.pods[sandbox.ID], workload: s.host.controllers[sandbox.UID], series: series}
		if scheduled {
			a.workload = series
		}
		out.authors[sandbox.UID] = a
	}
	for i := range s.layers {
		l := &s.layers[i]
		out.layers[l.key] = l
		if l.filesystem != nil {
			keepNewer(out.filesystems, *l.filesystem)
		}
	}
	for _, p := range s.host.further {
		keepNewer(out.filesystems, p.Filesystem)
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

// classOf names the class of a part.
func (l *lookups) classOf(key index.Key) string {
	if layer := l.layers[key]; layer != nil && layer.layer.Namespace != "" {
		return ClassForeign
	}
	switch key.Kind {
	case owners.Unknown:
		return ""
	case owners.Image:
		return ClassImages
	case owners.Unpacking:
		return ClassUnpacking
	case owners.Sandbox:
		return ClassSandboxes
	case owners.Content:
		return ClassContent
	case owners.Kubelet:
		if key.Part == owners.Checkpoints {
			return ClassCheckpoints
		}
		return ClassKubelet
	case owners.Runtime:
		return runtimeClass(key.Part)
	case owners.Volume:
		return ClassLocal
	case owners.Container:
		switch {
		case strings.HasPrefix(key.Part, owners.OpenDeleted):
			return ClassOpen
		case key.Part == owners.ImageVolumes:
			return ClassImageVolumes
		case l.ended[key.ID]:
			return ClassDead
		}
		return ClassContainers
	case owners.Pod:
		if l.ended[key.ID] {
			return ClassDeadPods
		}
		return podPart(key.Part).Class
	}
	return ClassOther
}

func runtimeClass(part string) string {
	switch part {
	case owners.Database, owners.SnapshotterDatabase:
		return ClassDatabase
	case owners.State:
		return ClassState
	}
	return ClassRuntime
}

func podsByID(s *survey) map[string]*Owner {
	pods := map[string]*Owner{}
	for _, f := range s.folders.Logs { // of pods that the runtime no longer has, too
		if namespace, name, uid, ok := owners.ParseLogFolder(filepath.Base(f.Path)); ok {
			pods[uid] = &Owner{Namespace: namespace, Name: name, UID: uid}
		}
	}
	for _, sandbox := range s.workloads.Sandboxes {
		pod := &Owner{Namespace: sandbox.Namespace, Name: sandbox.Name, UID: sandbox.UID}
		pods[sandbox.ID], pods[sandbox.UID] = pod, pod
	}
	for _, c := range s.workloads.Containers {
		if pod, ok := pods[c.SandboxID]; ok {
			pods[c.ID] = pod
		}
	}
	return pods
}

// The owners that are no pods, and of which there is only one.
var (
	imagesOwner  = &Owner{Name: HolderImages}
	kubeletOwner = &Owner{Name: HolderKubelet}
	runtimeOwner = &Owner{Name: HolderRuntime}
	otherOwner   = &Owner{Name: HolderOther}
)

// ownerOf says to whom one of the index's owners belongs: a container to its pod, for example.
func (l *lookups) ownerOf(kind index.Kind, id string) *Owner {
	switch kind {
	case owners.Image, owners.Unpacking, owners.Content:
		return imagesOwner
	case owners.Kubelet:
		return kubeletOwner
	case owners.Runtime:
		return runtimeOwner
	case owners.Volume, owners.WholeVolume:
		var users []author
		if v := l.volumes[id]; v != nil {
			for _, pod := range v.writers {
				users = append(users, l.authors[pod.UID])
			}
		}
		owner, _ := l.authorOf(users, id)
		return &owner
	case owners.Container, owners.Sandbox, owners.Pod:
		if pod := l.pods[id]; pod != nil && pod.Name != "" {
			return pod
		}
		return &Owner{Name: string(kind) + " " + id}
	}
	return otherOwner
}

// label names a local volume by its claim, or else by its own name or its folder.
func (v *volume) label() string {
	if v.claim != "" {
		return "claim " + v.claim
	}
	return "volume " + cmp.Or(v.name, v.path)
}

// nameOf is the name of a part among its owner's others of its class, if it needs one.
func (l *lookups) nameOf(key index.Key, host Host) string {
	if v := l.volumes[key.ID]; v != nil && key.Kind == owners.Volume {
		return v.label()
	}
	if key.Part != owners.ImageVolumes {
		return ""
	}
	var paths []string
	for _, m := range host.imageVolumes[key.ID] {
		paths = append(paths, m.at)
	}
	slices.Sort(paths)
	return strings.Join(firstNames(paths), ", ")
}
