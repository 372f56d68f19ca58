package inventory

import (
	"slices"
	"time"
)

// Ref names an object of the store that can be removed. It has one of Image, Container and Lease.
type Ref struct {
	Namespace string
	// Image is the ID in a [Key].
	Image, Container, Lease string
}

// Removal computes what comes free when objects are removed one after the other: shared layers count for the last
// of their holders. It is not safe for concurrent use.
type Removal struct {
	picture *Picture
	death   *death
}

// Removal returns one that has removed nothing yet.
func (p *Picture) Removal() *Removal { return &Removal{p, p.store.graph.death()} }

// Remove returns what comes free with one more object. A container's writable layer has no figure here.
func (r *Removal) Remove(ref Ref) Amount {
	p, s := r.picture, r.picture.store
	n := slices.IndexFunc(s.contents.Namespaces, func(ns Namespace) bool { return ns.Name == ref.Namespace })
	var nodes []int32
	if i, ok := p.byKey[Key{ref.Namespace, ref.Image}]; ok {
		nodes = append(nodes, p.groups[i].records...)
	}
	if node, ok := s.find(int32(n), target{kind: nodeContainer, key: ref.Container}); ok {
		nodes = append(nodes, node)
	}
	if lease, ok := s.find(int32(n), target{kind: nodeLease, key: ref.Lease}); ok {
		nodes = append(nodes, lease)
	}
	return s.amount(r.death.remove(nodes))
}

// Records are those of an image.
func (p *Picture) Records(k Key) (out []Record) {
	if i, ok := p.byKey[k]; ok {
		for _, node := range p.groups[i].records {
			out = append(out, *p.store.record(node))
		}
	}
	return out
}

// PulledAt is when an image was last pulled, imported or tagged.
func (p *Picture) PulledAt(k Key) time.Time {
	times := []time.Time{{}}
	for _, r := range p.Records(k) {
		times = append(times, r.CreatedAt)
		if target := p.store.blob(p.namespace(k.Namespace), r.Target); target != nil {
			times = append(times, target.UpdatedAt)
		}
	}
	return slices.MaxFunc(times, time.Time.Compare)
}
