package inventory

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"
)

// TaskFolder has a folder for each running container, by namespace and ID, below containerd's root and below its state folder.
const TaskFolder = "io.containerd.runtime.v2.task"

// OrphanKind is the kind of an object without an owner.
type OrphanKind string

// The kinds of orphans.
const (
	OrphanImage    OrphanKind = "image"
	OrphanBlob     OrphanKind = "blob"
	OrphanSnapshot OrphanKind = "snapshot"
	OrphanIngest   OrphanKind = "ingest"
	OrphanLease    OrphanKind = "lease"
	OrphanLogs     OrphanKind = "logs"
	OrphanMount    OrphanKind = "mount"
	// OrphanPull is the lease of a pull that can't go on, with what only it holds.
	OrphanPull OrphanKind = "pull"
	// OrphanFile is a file or folder of the store without a record in
	// containerd.
	OrphanFile OrphanKind = "file"
)

// Orphan is an object without an owner.
type Orphan struct {
	Kind OrphanKind `json:"kind"`
	// Namespace is containerd's namespace, empty for objects outside of any.
	Namespace string `json:"namespace,omitempty"`
	// ID is the key, digest, reference, lease or path.
	ID string `json:"id"`
	// Proof has the facts which show that it has no owner, in a sentence.
	Proof string `json:"proof"`
	// Since is when it was created or last written; zero if unknown.
	Since time.Time `json:"since,omitzero"`
	// Takes is its usage, as far as that is known.
	Takes Amount `json:"takes"`
}

// Surroundings are the files and mounts around the store on this node. Nil parts
// were not examined.
type Surroundings struct {
	// CRINamespace is the namespace of the CRI, such as k8s.io.
	CRINamespace string
	// Logs are the folders below the kubelet's folder for pod logs.
	Logs []Folder
	// Pods are the UIDs for which the kubelet has a folder; needed for Logs.
	Pods map[string]bool
	// Mounts are the mount points that existed both before and after the store
	// was read.
	Mounts []string
	// StateDir is containerd's state folder; needed for Mounts.
	StateDir string
	// Blobs are the files of the content store after the store was read; Name is the digest.
	Blobs []Folder
	// Containerd is its process after the store was read.
	Containerd Process
}

// Folder is an examined folder or file.
type Folder struct {
	// Path is absolute; Name is what it represents, such as a digest.
	Path, Name string
	ModifiedAt time.Time
	// Takes is its usage, as far as that is known.
	Takes Figure
	Known bool
}

const (
	// orphanAge is the minimum age of an orphan. Between two calls of one
	// client an object may not have its owner yet.
	orphanAge = 2 * time.Minute
	// ingestAge is how long a download without a lease must not have been
	// written to; containerd itself waits 24 h (CTD-85).
	ingestAge = time.Hour
)

// sandboxID matches the CRI's IDs of sandboxes and containers.
var sandboxID = regexp.MustCompile(`^[0-9a-f]{64}$`)

// Orphans lists objects without an owner, largest first. There are none while a
// part of the store is unread: an owner could be there.
func (p *Picture) Orphans(around Surroundings) []Orphan {
	if len(p.Unread) > 0 {
		return nil
	}
	c := p.store.contents
	known := p.knownIDs()
	out := p.brokenPulls(around)
	for n := range c.Namespaces {
		out = append(out, p.ofNamespace(int32(n))...)
		if ns := &c.Namespaces[n]; ns.Name == around.CRINamespace {
			for i := range ns.Leases {
				out = append(out, p.ofLease(int32(n), &ns.Leases[i])...)
			}
		}
	}
	for i := range p.Images {
		if im := &p.Images[i]; im.Namespace == around.CRINamespace && !im.Resolved && p.old(im.CreatedAt) {
			out = append(out, Orphan{Kind: OrphanImage, Namespace: im.Namespace, ID: im.ID, Since: im.CreatedAt, Takes: im.Exclusive,
				Proof: "it has no manifest or configuration for this platform, so CRI does not list it once containerd has restarted, and the kubelet then never removes it"})
		}
	}
	out = append(out, p.strayBlobs(around.Blobs)...)
	out = append(out, p.strayLogs(around, known)...)
	out = append(out, p.strayMounts(around, known)...)
	slices.SortFunc(out, func(a, b Orphan) int {
		return cmp.Or(cmp.Compare(b.Takes.Bytes(), a.Takes.Bytes()), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.ID, b.ID))
	})
	return out
}

// old says whether an object has existed long enough to have an owner. A time in
// the future, after the clock was set back, does not count.
func (p *Picture) old(at time.Time) bool { return p.At.Sub(at) >= orphanAge }

// ofNamespace finds unreferenced objects.
func (p *Picture) ofNamespace(n int32) (out []Orphan) {
	s := p.store
	ns := &s.contents.Namespaces[n]
	own := func(node int32) Amount { return s.amount([]int32{s.carrier(node)}) }
	for i := range ns.Snapshots {
		sn := &ns.Snapshots[i]
		node := s.byName[name{n, nodeSnapshot, sn.Snapshotter, sn.Key}]
		if !s.graph.lives(node) && !s.graph.lives(s.carrier(node)) && p.old(sn.CreatedAt) {
			out = append(out, Orphan{Kind: OrphanSnapshot, Namespace: ns.Name, ID: sn.Snapshotter + "/" + sn.Key, Since: sn.CreatedAt, Takes: own(node),
				Proof: "no image, container, lease, other snapshot or label refers to it; containerd's next collection removes it"})
		}
	}
	for i := range ns.Blobs {
		b := &ns.Blobs[i]
		node := s.byName[name{n, nodeBlob, "", b.Digest}]
		if !s.graph.lives(node) && !s.graph.lives(s.carrier(node)) && p.old(b.CreatedAt) {
			out = append(out, Orphan{Kind: OrphanBlob, Namespace: ns.Name, ID: b.Digest, Since: b.CreatedAt, Takes: own(node),
				Proof: "no image, lease, other blob or label refers to it; containerd's next collection removes it"})
		}
	}
	leased := s.leasedIngests(ns)
	for i := range ns.Ingests {
		in := &ns.Ingests[i]
		if idle := p.At.Sub(in.UpdatedAt); !leased[in.Ref] && idle >= ingestAge {
			out = append(out, Orphan{Kind: OrphanIngest, Namespace: ns.Name, ID: in.Ref, Since: in.UpdatedAt,
				Takes: own(s.byName[name{n, nodeIngest, "", in.Ref}]),
				Proof: fmt.Sprintf("no lease holds it, and nothing was written to it for %s; containerd gives it up a day after its start", idle.Round(time.Minute))})
		}
	}
	return out
}

// ofLease finds leases of the CRI whose sandbox is gone: they have no expiry
// (CTD-86). The lease of a stopped container of Docker looks the same, but holds a
// snapshot of its own name.
func (p *Picture) ofLease(n int32, l *Lease) []Orphan {
	s := p.store
	ns := &s.contents.Namespaces[n]
	ofDocker := slices.ContainsFunc(l.Resources, func(r Resource) bool { return strings.HasPrefix(r.ID, l.ID) })
	if len(l.Labels) > 0 || ofDocker || !sandboxID.MatchString(l.ID) || !p.old(l.CreatedAt) {
		return nil
	}
	for _, kind := range []nodeKind{nodeContainer, nodeSandbox} {
		if _, ok := s.find(n, target{kind: kind, key: l.ID}); ok {
			return nil
		}
	}
	node := s.byName[name{n, nodeLease, "", l.ID}]
	return []Orphan{{Kind: OrphanLease, Namespace: ns.Name, ID: l.ID, Since: l.CreatedAt, Takes: s.amount(s.graph.death().remove([]int32{node})),
		Proof: "it has the form of a sandbox's ID and no end, as CRI makes them for image volumes, and there is no such sandbox or container"}}
}

// Unrecorded returns those files of the content store, named by their digests, that no
// namespace has or downloads.
func (p *Picture) Unrecorded(files []Folder) (out []Folder) {
	recorded := map[string]bool{}
	for n := range p.store.contents.Namespaces {
		ns := &p.store.contents.Namespaces[n]
		for i := range ns.Blobs {
			recorded[ns.Blobs[i].Digest] = true
		}
		for i := range ns.Ingests {
			recorded[ns.Ingests[i].Expected] = true
		}
	}
	for _, f := range files {
		if !recorded[f.Name] {
			out = append(out, f)
		}
	}
	return out
}

// strayBlobs finds files of the content store without a record in any namespace.
func (p *Picture) strayBlobs(files []Folder) (out []Orphan) {
	for _, f := range p.Unrecorded(files) {
		if p.old(f.ModifiedAt) {
			out = append(out, Orphan{Kind: OrphanFile, ID: f.Path, Since: f.ModifiedAt, Takes: f.amount(),
				Proof: "no namespace of containerd has a record of this blob"})
		}
	}
	return out
}

func (f Folder) amount() Amount {
	if !f.Known {
		return Amount{Unknown: 1}
	}
	return Amount{PerFilesystem: []Figure{f.Takes}}
}

// known are the containers, sandboxes and pods in containerd's records.
type known struct {
	// ids are keyed by namespace and ID, pods by UID.
	ids  map[[2]string]bool
	pods map[string]bool
}

func (p *Picture) knownIDs() known {
	k := known{ids: map[[2]string]bool{}, pods: map[string]bool{}}
	for n := range p.store.contents.Namespaces {
		ns := &p.store.contents.Namespaces[n]
		for i := range ns.Containers {
			k.ids[[2]string{ns.Name, ns.Containers[i].ID}] = true
			k.pods[ns.Containers[i].Labels[LabelPodUID]] = true
		}
		for i := range ns.Sandboxes {
			k.ids[[2]string{ns.Name, ns.Sandboxes[i].ID}] = true
			k.pods[ns.Sandboxes[i].Labels[LabelPodUID]] = true
		}
	}
	return k
}

// podLogs is the form of the kubelet's folder for a pod's logs,
// NAMESPACE_NAME_UID (kubelet, pkg/kubelet/kuberuntime/helpers.go:
// BuildPodLogsDirectory).
var podLogs = regexp.MustCompile(`^[^_]+_[^_]+_([0-9a-f][0-9a-f-]{30,})$`)

// strayLogs finds log folders of pods that neither containerd nor the kubelet
// knows. Folders with names of another form are not judged.
func (p *Picture) strayLogs(around Surroundings, k known) (out []Orphan) {
	if around.Pods == nil {
		return nil
	}
	for _, f := range around.Logs {
		m := podLogs.FindStringSubmatch(f.Name)
		if m == nil || k.pods[m[1]] || around.Pods[m[1]] || !p.old(f.ModifiedAt) {
			continue
		}
		out = append(out, Orphan{Kind: OrphanLogs, ID: f.Path, Since: f.ModifiedAt, Takes: f.amount(),
			Proof: "no container or sandbox belongs to pod " + m[1] + ", and the kubelet has no folder for it"})
	}
	return out
}

// strayMounts finds mounts for containers and sandboxes that are gone. Those of
// pods are not judged: a pod may be waiting with its volumes mounted and no
// sandbox, and only the API server knows whether the pod still exists.
func (p *Picture) strayMounts(around Surroundings, k known) (out []Orphan) {
	for _, m := range around.Mounts {
		if proof := strayMount(m, around, k); proof != "" {
			out = append(out, Orphan{Kind: OrphanMount, ID: m, Proof: proof})
		}
	}
	return out
}

func strayMount(mountpoint string, around Surroundings, k known) (proof string) {
	parts, ok := below(mountpoint, around.StateDir)
	switch {
	case !ok:
		return ""
	case len(parts) >= 4 && parts[0] == TaskFolder && !k.ids[[2]string{parts[1], parts[2]}]:
		return "containerd has no container " + parts[2] + " in namespace " + parts[1]
	case len(parts) >= 4 && parts[0] == "io.containerd.grpc.v1.cri" && parts[1] == "sandboxes" && !k.ids[[2]string{around.CRINamespace, parts[2]}]:
		return "containerd has no sandbox " + parts[2] + " in namespace " + around.CRINamespace
	default:
		return ""
	}
}

// below splits the path of a file relative to a folder.
func below(file, folder string) (parts []string, ok bool) {
	if folder == "" {
		return nil, false
	}
	rest, ok := strings.CutPrefix(path.Clean(file), strings.TrimSuffix(path.Clean(folder), "/")+"/")
	if !ok {
		return nil, false
	}
	return strings.Split(rest, "/"), true
}
