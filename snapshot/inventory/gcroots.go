package inventory

import (
	"cmp"
	"slices"
)

// GCRootKind is the kind of an object that protects others from garbage
// collection.
type GCRootKind string

// The kinds of GC roots.
const (
	GCRootImage     GCRootKind = "image"
	GCRootContainer GCRootKind = "container"
	GCRootSandbox   GCRootKind = "sandbox"
	GCRootLease     GCRootKind = "lease"
	GCRootIngest    GCRootKind = "ingest"
	// GCRootBlob and GCRootSnapshot have a label that protects them.
	GCRootBlob     GCRootKind = "blob"
	GCRootSnapshot GCRootKind = "snapshot"
)

// GCRoot is an object that keeps a part of an image.
type GCRoot struct {
	Kind GCRootKind
	// Namespace is containerd's namespace, and ID the object's ID in it: for an
	// image as in [Key], otherwise of the container, sandbox or lease, the
	// reference of an ingest, the digest of a blob, or the key of a snapshot.
	Namespace, ID string
	// Kept is what it keeps of the image. Other GC roots may keep the same parts.
	Kept Amount
}

// GCRoots are the GC roots of what does not come free with an image, those that
// keep most first.
func (p *Picture) GCRoots(k Key) []GCRoot {
	i, ok := p.byKey[k]
	if !ok {
		return nil
	}
	s := p.store
	dead := map[int32]bool{}
	for _, n := range s.graph.death().remove(p.groups[i].records) {
		dead[n] = true
	}
	r := newReach(s.graph)
	stays := map[int32]bool{}
	for _, n := range r.of(p.groups[i].records) {
		if s.weighs[n] && !dead[n] {
			stays[n] = true
		}
	}
	if len(stays) == 0 {
		return nil
	}
	return p.gcRoots(stays, i)
}

// gcRoots are the objects that keep any of the nodes, except one image.
func (p *Picture) gcRoots(stays map[int32]bool, without int) (out []GCRoot) {
	s, r := p.store, newReach(p.store.graph)
	look := func(nodes []int32, kind GCRootKind, namespace, id string) {
		var kept []int32
		for _, n := range r.of(nodes) {
			if stays[n] {
				kept = append(kept, n)
			}
		}
		if len(kept) > 0 {
			out = append(out, GCRoot{Kind: kind, Namespace: namespace, ID: id, Kept: s.amount(kept)})
		}
	}
	for j := range p.groups {
		if j != without {
			look(s.living(p.groups[j].records), GCRootImage, p.Images[j].Namespace, p.Images[j].ID)
		}
	}
	roots := slices.Clone(s.graph.roots)
	slices.Sort(roots)
	for _, n := range slices.Compact(roots) {
		if kind, id := s.gcRoot(n); kind != "" {
			look([]int32{n}, kind, s.contents.Namespaces[s.objects[n].namespace].Name, id)
		}
	}
	slices.SortFunc(out, func(a, b GCRoot) int {
		return cmp.Or(cmp.Compare(b.Kept.Bytes(), a.Kept.Bytes()), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.ID, b.ID))
	})
	return out
}

// Leftover is what remains of something.
type Leftover struct {
	// There is what remains, Uncollected the part of it without a GC root:
	// containerd's next collection removes that.
	There, Uncollected Amount
	// GCRoots are the GC roots of the rest, those that keep most first.
	GCRoots []GCRoot
}

// Leftover finds what remains of parts, by their IDs, such as those of an image
// that has been removed since they were listed.
func (p *Picture) Leftover(ids []string) (out Leftover) {
	s := p.store
	wanted := map[string]bool{}
	for _, id := range ids {
		wanted[id] = true
	}
	stays := map[int32]bool{}
	var there, dead []int32
	for i := range s.objects {
		n := int32(i)
		if !s.weighs[n] || !wanted[s.partID(n)] {
			continue
		}
		stays[n] = true
		if there = append(there, n); !s.graph.lives(n) {
			dead = append(dead, n)
		}
	}
	if len(stays) == 0 {
		return out
	}
	out.There, out.Uncollected = s.amount(there), s.amount(dead)
	out.GCRoots = p.gcRoots(stays, -1)
	return out
}

func (s *store) living(nodes []int32) (out []int32) {
	for _, n := range nodes {
		if s.graph.lives(n) {
			out = append(out, n)
		}
	}
	return out
}

// gcRoot describes a root that is not an image.
func (s *store) gcRoot(n int32) (kind GCRootKind, id string) {
	o := s.objects[n]
	ns := &s.contents.Namespaces[o.namespace]
	switch o.kind {
	case nodeContainer:
		if ns.Containers[o.index].Labels[LabelKind] == KindSandbox {
			return GCRootSandbox, ns.Containers[o.index].ID
		}
		return GCRootContainer, ns.Containers[o.index].ID
	case nodeSandbox:
		return GCRootSandbox, ns.Sandboxes[o.index].ID
	case nodeLease:
		return GCRootLease, ns.Leases[o.index].ID
	case nodeIngest:
		return GCRootIngest, ns.Ingests[o.index].Ref
	case nodeBlob:
		return GCRootBlob, ns.Blobs[o.index].Digest
	case nodeSnapshot:
		return GCRootSnapshot, ns.Snapshots[o.index].Key
	default:
		return "", ""
	}
}
