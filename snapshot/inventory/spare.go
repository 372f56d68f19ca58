package inventory

import (
	"cmp"
	"slices"
)

// SpareBlob is a blob that no container needs in order to start.
type SpareBlob struct {
	Namespace, Digest string
	Bytes             int64
}

// SpareBlobs are the blobs that nothing refers to, and then those that only one object has: a lease, or an unused image
// in which they are unpacked layers. Of both the largest come first. All came from a registry, and are in one namespace only.
func (p *Picture) SpareBlobs(of Ref) []SpareBlob {
	if len(p.Unread) > 0 {
		return nil
	}
	s := p.store
	own := s.onlyLeased(of)
	var unreferenced []int32
	for node := range int32(len(s.objects)) {
		if !s.graph.lives(node) {
			unreferenced = append(unreferenced, node)
		}
	}
	if i, ok := p.byKey[Key{of.Namespace, of.Image}]; ok && p.Images[i].Repullable && !p.Images[i].Pinned && len(p.Images[i].Users) == 0 {
		g := &p.groups[i]
		dead := s.graph.death().remove(g.records)
		own = slices.DeleteFunc(s.duplicates(s.objects[g.records[0]].namespace, g), func(node int32) bool { return !slices.Contains(dead, node) })
	}
	return append(s.spare(unreferenced), s.spare(own)...)
}

// Downloads are the unfinished downloads that a lease holds, and no other.
func (p *Picture) Downloads(of Ref) (out []Ingest) {
	for _, ns := range p.store.contents.Namespaces {
		for _, in := range ns.Ingests {
			holders := slices.DeleteFunc(slices.Clone(ns.Leases), func(l Lease) bool { return !slices.Contains(l.Resources, Resource{Type: "ingests", ID: in.Ref}) })
			if ns.Name == of.Namespace && len(holders) == 1 && holders[0].ID == of.Lease {
				out = append(out, in)
			}
		}
	}
	return out
}

// onlyLeased are the nodes that die with a lease.
func (s *store) onlyLeased(of Ref) []int32 {
	n := slices.IndexFunc(s.contents.Namespaces, func(ns Namespace) bool { return ns.Name == of.Namespace })
	if lease, ok := s.find(int32(n), target{kind: nodeLease, key: of.Lease}); ok {
		return s.graph.death().remove([]int32{lease})
	}
	return nil
}

func (s *store) spare(nodes []int32) (out []SpareBlob) {
	for _, node := range nodes {
		o := s.objects[node]
		if ns := &s.contents.Namespaces[o.namespace]; o.kind == nodeBlob && s.carrier(node) == node && s.known[node] && ns.Blobs[o.index].pulled() {
			out = append(out, SpareBlob{ns.Name, ns.Blobs[o.index].Digest, s.figures[node].Bytes})
		}
	}
	slices.SortStableFunc(out, func(a, b SpareBlob) int { return cmp.Compare(b.Bytes, a.Bytes) })
	return out
}
