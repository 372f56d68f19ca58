package node

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/usage"
)

// Detected converts the layout for the engine; nil if a role's place is unknown.
func Detected(layout fsstats.Layout) *engine.Detected {
	node, okNode := layout.Get(fsstats.NodeFS)
	images, okImages := layout.Get(fsstats.ImageFS)
	containers, okContainers := layout.Get(fsstats.ContainerFS)
	if !okNode || !okImages || !okContainers || node.Missing || images.Missing || containers.Missing {
		return nil
	}
	n, i, c := node.Filesystem.Device, images.Filesystem.Device, containers.Filesystem.Device
	return &engine.Detected{ImageApart: i != n, ContainerApart: c != i, ContainerOffNode: c != n}
}

// Detected is the node's layout for the engine, with the other filesystems on which images have bytes.
func (s *State) Detected() *engine.Detected {
	d := Detected(s.Layout)
	if d == nil {
		return nil
	}
	hasImages := func(role fsstats.Role) bool {
		place, _ := s.Layout.Get(role)
		return slices.ContainsFunc(s.Accounts[place.Filesystem.Device].Classes, func(c ClassUsage) bool {
			return c.Class == ClassImages || c.Class == ClassContent
		})
	}
	d.ImageDataOnNode = d.ImageApart && hasImages(fsstats.NodeFS)
	d.ImageDataOnContainer = d.ContainerApart && hasImages(fsstats.ContainerFS)
	return d
}

// Filesystem is a filesystem's own figures.
func Filesystem(f fsstats.Filesystem) *engine.FSStats {
	out := &engine.FSStats{Time: f.MeasuredAt, AvailableBytes: &f.AvailableBytes, CapacityBytes: &f.CapacityBytes, UsedBytes: &f.UsedBytes}
	if used, ok := f.InodesUsed(); ok {
		out.Inodes, out.InodesFree, out.InodesUsed = f.InodesTotal, f.InodesFree, &used
	}
	return out
}

// Unranked is a pod that is left out of the engine's input.
type Unranked struct{ Namespace, Name, Reason string }

func (u Unranked) String() string { return u.Namespace + "/" + u.Name + ": " + u.Reason }

// Pods are the known pods that are active (SYN-4), if their source answered within maxAge. left
// lists the others, each with the reason.
func Pods(view kube.View, now time.Time, maxAge time.Duration) (pods []engine.Pod, left []Unranked) {
	for _, known := range view.All() {
		p := known.Pod
		switch {
		case p.Phase == "Succeeded" || p.Phase == "Failed":
		case p.UID == "":
			left = append(left, Unranked{p.Namespace, p.Name, "UID unknown"})
		case known.Age(now) > maxAge:
			left = append(left, Unranked{p.Namespace, p.Name, fmt.Sprintf("known from %s ago", known.Age(now).Round(time.Second))})
		case len(p.Faults) > 0:
			left = append(left, Unranked{p.Namespace, p.Name, strings.Join(p.Faults, ", ")})
		default:
			pods = append(pods, Pod(p, view.StaticName(p.Namespace, p.Name)))
		}
	}
	return pods, left
}

// Sandboxes are the running pods as the runtime knows them, for nodes without an API server: with
// no requests and no priority. Static pods are never evicted. Pods of kube-system are left out,
// because their priority, which protects most of them, is unknown.
func Sandboxes(sandboxes []Sandbox, list []Container) (pods []engine.Pod) {
	for _, s := range sandboxes {
		if !s.Ready || s.UID == "" || s.Namespace == "kube-system" {
			continue
		}
		pod := engine.Pod{UID: s.UID, Namespace: s.Namespace, Name: s.Name, Static: s.Static}
		for _, c := range list {
			if c.SandboxID == s.ID && c.Running {
				pod.Containers = append(pod.Containers, engine.Container{Name: c.Name})
			}
		}
		pods = append(pods, pod)
	}
	return pods
}

// Pod converts a pod for the engine. static says that a manifest file creates a pod of that name.
func Pod(p *kube.Pod, static bool) engine.Pod {
	return engine.Pod{
		UID: p.UID, Namespace: p.Namespace, Name: p.Name, Owner: p.Owner, Priority: p.Priority, Static: p.Static || static, Mirror: p.Mirror,
		GraceSeconds: p.GraceSeconds, Overhead: p.Overhead, PodLevel: p.PodLevel, PodLevelMemory: p.PodLevelMemory,
		Containers: p.Containers, InitContainers: p.InitContainers, Volumes: p.Volumes, Pinned: p.Pinned, Extra: p.Extra,
	}
}

// PodStats is a pod's usage as the kubelet counts it, of running containers only (ACC-3). Dead containers
// are deleted before any pod is evicted, except for the newest instance. Those layers are listed as
// [engine.EndedLayers], so that no other pod is evicted for them.
func PodStats(p PodUsage) engine.PodStats {
	out := engine.PodStats{UID: p.UID, EphemeralStorage: statsOf(p.Kubelet)}
	var ended Ledger
	for _, c := range p.Containers {
		if c.Running {
			out.Containers = append(out.Containers, engine.ContainerStats{Name: c.Name, RootFS: statsOf(c.Layer.Sum()), Logs: statsOf(c.LogFiles.Sum())})
		} else if !p.runs(c.Name) {
			ended = append(ended, c.Layer...)
		}
	}
	addVolume := func(name string, entries Ledger) {
		if stats := statsOf(entries.Sum()); stats != nil {
			out.Volumes = append(out.Volumes, engine.VolumeStats{Name: name, FSStats: *stats})
		}
	}
	for _, v := range p.Volumes {
		addVolume(podPart(v.Key.Part).Name, Ledger{v})
	}
	addVolume(engine.EndedLayers, ended)
	return out
}

// podStatsOn is [PodStats] by what an eviction frees on each disk. That includes deleted files that are open
// (ACC-16) and the volumes that images declare, which the kubelet does not see: without them a pod with
// less usage would be evicted. What a container has on containerfs counts as its layer, what it has on
// nodefs as its logs, and the rest not at all, such as a layer from before the disks were split.
func podStatsOn(p PodUsage, nodefs, containerfs fsstats.Device) engine.PodStats {
	out, i := PodStats(p), 0
	for _, c := range p.Containers {
		if !c.Running {
			continue
		}
		stats, all := &out.Containers[i], slices.Concat(c.Layer, c.OpenDeleted, c.ImageVolumes)
		i++
		stats.Logs = statsOf(slices.Concat(c.LogFiles, all.where(func(e *Entry) bool { return e.Device == nodefs && nodefs != containerfs })).Sum())
		if stats.RootFS != nil {
			stats.RootFS = statsOf(cmp.Or(all.where(func(e *Entry) bool { return e.Device == containerfs }).Sum(), &usage.Usage{}))
		}
	}
	return out
}

// lasts says that an entry stays when its pod is evicted.
func (e *Entry) lasts() bool { return e.Class == ClassHostPath || e.Class == ClassLocal }

// added returns an entry for what each running pod has added to hostPaths and local volumes on a filesystem.
func (l Ledger) added() (out Ledger) {
	for _, e := range l.where(func(e *Entry) bool { return e.added != amount{} }) {
		e.Part = &index.PartView{Figure: &index.Figure{Bytes: e.added.bytes, Inodes: e.added.inodes}}
		out = append(out, e)
	}
	return out
}

// lastingData returns some entries as the [engine.LastingData] of their pods, by UID.
func (l Ledger) lastingData(layout fsstats.Layout) map[string][]engine.VolumeStats {
	out, done := map[string][]engine.VolumeStats{}, map[fsstats.Device]bool{}
	for _, signal := range []engine.Signal{engine.NodeFSAvailable, engine.ImageFSAvailable, engine.ContainerFSAvailable} {
		place, _ := layout.Get(RoleOf(signal))
		device := place.Filesystem.Device
		for uid, t := range Group(l, func(e *Entry) (string, bool) { return e.Owner.UID, e.Device == device && !done[device] }) {
			if stats := statsOf(t.usageOn("")); stats != nil {
				out[uid] = append(out[uid], engine.VolumeStats{Name: engine.LastingData(signal, Detected(layout).WithThirdDisk()), FSStats: *stats})
			}
		}
		done[device] = true
	}
	return out
}

func statsOf(u *usage.Usage) *engine.FSStats {
	if u == nil {
		return nil
	}
	return &engine.FSStats{Time: u.At, UsedBytes: &u.Bytes, InodesUsed: &u.Inodes}
}
