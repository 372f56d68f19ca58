package node

import (
	"context"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/writes"
	"github.com/cleave-cri/cleave/kube"
)

// Host is the node as containerd sees it, and what pods mount of it. cleave's own view differs: its
// unit hides /tmp, and makes /var/log a mount of its own.
type Host struct {
	// Root leads to the host's root folder; empty if this process must use its own root.
	Root   string
	Mounts fsstats.MountTable
	// volumeMounts are the mounts of pods' volumes, by mountpoint.
	volumeMounts map[string]fsstats.Mount
	// HostPaths are the folders that containers may write to, except for volumes.
	HostPaths []HostPath
	// controllers are those of the pods, by UID, as far as they are known.
	controllers map[string]string
	// volumes are the persistent volumes on this node's disks.
	volumes []*volume
	// imageVolumes are the folders of the volumes that images declare, each with its path in its
	// container, by container.
	imageVolumes map[string][]specMount
	// Snapshots are the folders in which snapshotters keep their layers.
	Snapshots []string
	// owned are the folders whose files the index measures.
	owned []fsstats.Spot
	// further are the filesystems without one of the usual roles; stuck, those that do not answer.
	further []fsstats.Place
	stuck   []fsstats.Standing
}

// HostPath is a folder of the host that a container has mounted for writing.
type HostPath struct {
	Container Container
	Pod       Owner
	// Path is the host's, At the container's.
	Path, At string
	Spot     fsstats.Spot
}

// Disk is a filesystem of the host.
func (h Host) Disk(device fsstats.Device) writes.Disk {
	return writes.Disk{Device: device, Root: h.Root, Mounts: h.Mounts, Owned: h.owned}
}

// MountersOf are the hostPaths that have a path of the host in them, the innermost first.
func (h Host) MountersOf(path string) (out []HostPath) {
	spot := h.Mounts.Locate(path)
	for _, p := range h.HostPaths {
		if spot.Within(p.Spot) || fsstats.Within(path, p.Path) {
			out = append(out, p)
		}
	}
	slices.SortStableFunc(out, func(a, b HostPath) int { return len(b.Path) - len(a.Path) })
	return out
}

// Alone says that no other pod has mounted a hostPath or a folder in it, and that it has nothing of the kubelet's or
// the runtime's.
func (h Host) Alone(p HostPath) bool {
	return !slices.ContainsFunc(h.HostPaths, func(other HostPath) bool { return other.Pod != p.Pod && other.Spot.Within(p.Spot) }) &&
		!slices.ContainsFunc(h.owned, func(owned fsstats.Spot) bool { return owned.Within(p.Spot) || p.Spot.Within(owned) })
}

// pins says whether a pod has claimed a folder of this node's disks, which no other node can mount. A volume with a
// filesystem to itself may be a cloud disk, and an ephemeral one ends with its pod.
func (h Host) pins(p *kube.Pod) bool {
	for _, claim := range p.Claims {
		local := func(v *volume) bool { return !v.whole && v.claim == p.Namespace+"/"+claim }
		if !strings.HasPrefix(claim, p.Name+"-") && slices.ContainsFunc(h.volumes, local) {
			return true
		}
	}
	return false
}

// InContainer translates a path below a container's folder of image volumes to the path that the
// container sees.
func (h Host) InContainer(below string) string {
	id, rest, _ := strings.Cut(strings.TrimPrefix(below, "/"), "/")
	for _, mounts := range h.imageVolumes {
		for _, m := range mounts {
			if filepath.Base(m.source) == id {
				return filepath.Join(m.at, rest)
			}
		}
	}
	return below
}

// volume is a persistent volume on one of this node's disks.
type volume struct {
	// name is the PersistentVolume's, claim is namespace/name; either may be unknown.
	name, claim string
	path        string
	spot        fsstats.Spot
	// whole says that it has its filesystem to itself.
	whole bool
	// writers are the pods that have it mounted for writing.
	writers []Owner
	// users are the UIDs of the pods that have its claim mounted in any way.
	users []string
}

// volumeWriters are the UIDs of each volume's writers, by its path.
func (h Host) volumeWriters() map[string][]string {
	uids := make(map[string][]string, len(h.volumes))
	for _, v := range h.volumes {
		for _, pod := range v.writers {
			uids[v.path] = append(uids[v.path], pod.UID)
		}
	}
	return uids
}

// containerMounts are the mounts of a container.
type containerMounts struct {
	// spec has all of them. It never changes.
	spec []specMount
	// claims and controller are the pod's, once they are known. They are kept because pods may be watched only on demand.
	claims     map[kube.MountPoint]string
	controller string
	// imageVolumes and others can take space outside of the pod's folder.
	imageVolumes []specMount
	others       []hostMount
	// origin is that of the mount table by which they were classified.
	origin mountOrigin
}

type hostMount struct {
	specMount
	spot fsstats.Spot
}

// hostLister finds what containers mount. One goroutine uses it.
type hostLister struct {
	runtime runtimeFacts // nil without
	pods    func() kube.View
	scope   Scope
	// folders are containerd's, as of askedAt.
	folders runtimeFolders
	askedAt time.Time
	// containers are the mounts of each container.
	containers map[string]*containerMounts
}

// runtimeEvery is how often containerd is asked for its folders while its process stays the same.
const runtimeEvery = 10 * time.Minute

// mounts reads containerd's mount table, or else this process's.
func (l *hostLister) mounts(ctx context.Context, pods string, each func(int, func(fsstats.Mount)) error) (m mounts, err error) {
	of := func(pid int) (mounts, error) {
		return readMounts(pods, func(do func(fsstats.Mount)) error { return each(pid, do) })
	}
	for range 2 { // it may have been restarted
		if l.runtime != nil && time.Since(l.askedAt) > runtimeEvery {
			if folders, err := l.runtime.folders(ctx); err == nil {
				l.folders, l.askedAt = folders, time.Now()
			}
		}
		if l.folders.pid == 0 {
			break
		}
		if m, err = of(l.folders.pid); err == nil {
			m.root = "/proc/" + strconv.Itoa(l.folders.pid) + "/root"
			return m, nil
		}
		l.folders.pid, l.askedAt = 0, time.Time{}
	}
	return of(0)
}

// list finds the volumes and hostPaths of a survey's containers.
func (l *hostLister) list(ctx context.Context, s *survey, m mounts) (h Host) {
	h = Host{Root: m.root, Mounts: m.host, volumeMounts: m.volumes, imageVolumes: map[string][]specMount{}, controllers: map[string]string{}}
	for _, p := range s.folders.Pods {
		for _, v := range p.Volumes {
			if mount, ok := m.ofVolume(v.Path); ok && onDisk(mount) && h.volumeAt(mount.Spot()) == nil && (v.Source != "" || mount.Root == "/") {
				found := &volume{name: v.Name, path: v.Source, spot: mount.Spot(), whole: v.Source == ""}
				if found.whole {
					found.path = mount.Mountpoint
				}
				h.volumes = append(h.volumes, found)
			}
		}
	}
	pods, view := podsByID(s), l.pods()
	for _, c := range l.refresh(ctx, s, pods, m) {
		mounted, pod := l.containers[c.ID], *pods[c.ID]
		if len(mounted.imageVolumes) > 0 {
			h.imageVolumes[c.ID] = mounted.imageVolumes
		}
		if known, ok := view.Pod(pod.UID, pod.Namespace, pod.Name); ok {
			mounted.claims, mounted.controller = known.Pod.Claims, known.Pod.Owner
		}
		h.controllers[pod.UID] = mounted.controller
		for _, mount := range mounted.others {
			h.add(c, pod, mount, mounted.claims[kube.MountPoint{Container: c.Name, Path: mount.at}])
		}
	}
	return h
}

// provisioned matches the folders that local-path and provisioners like it make: the name of the
// volume, and perhaps the namespace and name of its claim.
var provisioned = regexp.MustCompile(`(pvc-[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})(?:_([^_/]+)_([^_/]+))?(?:/|$)`)

// add adds a container's mount to its volume, or else as a hostPath. claim is the name of the mount's claim, if any.
func (h *Host) add(c Container, pod Owner, m hostMount, claim string) {
	v := h.volumeAt(m.spot)
	if v == nil {
		// The kubelet mounts no volume whose type is hostPath.
		if at := provisioned.FindStringSubmatchIndex(m.source); at != nil {
			path := strings.TrimSuffix(m.source[:at[1]], "/")
			if v = (&volume{name: m.source[at[2]:at[3]], path: path, spot: h.Mounts.Locate(path)}); at[4] >= 0 {
				v.claim = m.source[at[4]:at[5]] + "/" + m.source[at[6]:at[7]]
			}
		} else if claim != "" {
			v = &volume{path: m.source, spot: m.spot}
		} else {
			if m.writable {
				h.HostPaths = append(h.HostPaths, HostPath{Container: c, Pod: pod, Path: m.source, At: m.at, Spot: m.spot})
			}
			return
		}
		h.volumes = append(h.volumes, v)
	}
	if claim != "" {
		v.claim = pod.Namespace + "/" + claim
	}
	if strings.HasPrefix(v.claim, pod.Namespace+"/") {
		v.users = append(v.users, pod.UID)
	}
	if m.writable && !slices.Contains(v.writers, pod) {
		v.writers = append(v.writers, pod)
	}
}

func (h *Host) volumeAt(spot fsstats.Spot) *volume {
	if i := slices.IndexFunc(h.volumes, func(v *volume) bool { return spot.Within(v.spot) }); i >= 0 {
		return h.volumes[i]
	}
	return nil
}

// refresh asks for the mounts of new containers, and returns the containers whose mounts are known.
// All questions together get the timeout of one.
func (l *hostLister) refresh(ctx context.Context, s *survey, pods map[string]*Owner, m mounts) (known []Container) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	before := l.containers
	l.containers = make(map[string]*containerMounts, len(before))
	for _, c := range s.workloads.Containers {
		mounted, pod := before[c.ID], pods[c.ID]
		if pod == nil || l.runtime == nil {
			continue
		}
		if mounted == nil {
			spec, err := l.runtime.mounts(ctx, c.ID)
			if err != nil {
				continue
			}
			mounted = &containerMounts{spec: spec}
		}
		// The first survey may come before the kubelet's root or containerd's process is known.
		if m.complete && mounted.origin != m.mountOrigin {
			mounted.classify(c.ID, pod.UID, m)
		}
		l.containers[c.ID], known = mounted, append(known, c)
	}
	return known
}

// classify sorts the mounts by a mount table.
func (c *containerMounts) classify(container, pod string, m mounts) {
	c.imageVolumes, c.others, c.origin = nil, nil, m.mountOrigin
	for _, s := range c.spec {
		_, inPod, ofPod := strings.Cut(s.source, "/"+pod+"/")
		switch {
		case strings.Contains(s.source, "/"+criFolder+"/containers/"+container+"/volumes/"):
			c.imageVolumes = append(c.imageVolumes, s)
		case strings.Contains(s.source, "/"+criFolder+"/"):
		case ofPod:
			mount, ok := m.volumes[filepath.Join(m.pods, pod, inPod)]
			if !ok || !onDisk(mount) || strings.Contains(mount.Root, "/"+volumesFolder+"/kubernetes.io~") {
				continue // an emptyDir or the like, or a subpath of one
			}
			if path := m.host.PathOf(mount.Spot()); path != "" {
				s.source = path
			}
			c.others = append(c.others, hostMount{specMount: s, spot: mount.Spot()})
		case fsstats.Within(s.source, "/sys"), fsstats.Within(s.source, "/dev") && !fsstats.Within(s.source, "/dev/shm"):
		default:
			if s.source = m.host.Resolve(m.root, s.source); m.host.Of(s.source).Local() || s.source == "/" {
				c.others = append(c.others, hostMount{specMount: s, spot: m.host.Locate(s.source)})
			}
		}
	}
}
