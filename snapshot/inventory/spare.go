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

// SpareBlobs are the blobs that nothing refers to, and then the compressed layers that only one unused image has and
// that are unpacked; of both the largest first. All came from a registry, and are in one namespace only.
func (p *Picture) SpareBlobs(of Key) []SpareBlob {
	if len(p.Unread) > 0 || p.Unsettled {
		return nil
	}
	s := p.store
	var unreferenced, own []int32
	for node := range int32(len(s.objects)) {
		if !s.graph.lives(node) {
			unreferenced = append(unreferenced, node)
		}
	}
	if i, ok := p.byKey[of]; ok && p.Images[i].Repullable && !p.Images[i].Pinned && len(p.Images[i].Users) == 0 {
		g := &p.groups[i]
		dead := s.graph.death().remove(g.records)
		own = slices.DeleteFunc(s.duplicates(s.objects[g.records[0]].namespace, g), func(node int32) bool { return !slices.Contains(dead, node) })
	}
	return append(s.spare(unreferenced), s.spare(own)...)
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
