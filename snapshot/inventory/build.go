package inventory

import (
	"cmp"
	"maps"
	"slices"
)

// group has the records of one image, as nodes.
type group struct {
	records []int32
	// documents are the digests from its target to its configuration; chainIDs
	// are the names of its layers' snapshots, lowest first.
	documents []string
	layers    []Descriptor
	chainIDs  []string
}

// topChain is the name of the snapshot that containers of the image start from.
func (g *group) topChain() string {
	if len(g.chainIDs) == 0 {
		return ""
	}
	return g.chainIDs[len(g.chainIDs)-1]
}

// Build creates the picture. The contents must not be changed afterwards. Without
// figures, which may be nil, all usage is unknown.
func Build(c *Contents, figures Figures) *Picture {
	p := &Picture{At: c.At, Unread: slices.Clone(c.Unread), Unsettled: c.Unsettled, store: newStore(c, figures), byKey: map[Key]int{}}
	p.gather()
	p.sum()
	p.use()
	return p
}

// gather groups the records that lead to the same configuration.
func (p *Picture) gather() {
	c := p.store.contents
	for n := range c.Namespaces {
		ns := &c.Namespaces[n]
		for i := range ns.Images {
			r := &ns.Images[i]
			found, size := p.store.resolve(int32(n), r.Target)
			id, resolved := r.Name, len(found.documents) > 0
			if resolved {
				id = found.documents[len(found.documents)-1]
			}
			key := Key{Namespace: ns.Name, ID: id}
			at, ok := p.byKey[key]
			if !ok {
				at = len(p.Images)
				p.byKey[key] = at
				p.Images = append(p.Images, Image{Key: key, Resolved: resolved, CreatedAt: r.CreatedAt, ReportedBytes: size})
				p.groups = append(p.groups, found)
			}
			image, g := &p.Images[at], &p.groups[at]
			image.Names = append(image.Names, r.Name)
			image.Pinned = image.Pinned || r.Labels[LabelPinned] == PinnedValue
			if r.CreatedAt.Before(image.CreatedAt) {
				image.CreatedAt = r.CreatedAt
			}
			g.records = append(g.records, p.store.byName[name{int32(n), nodeRecord, "", r.Name}])
		}
	}
	// Order the groups together with their images, by key.
	order := make([]int, len(p.Images))
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(a, b int) int { return p.Images[a].compare(p.Images[b].Key) })
	images, groups := make([]Image, len(order)), make([]group, len(order))
	for i, from := range order {
		images[i], groups[i] = p.Images[from], p.groups[from]
		slices.Sort(images[i].Names)
		p.byKey[images[i].Key] = i
	}
	p.Images, p.groups = images, groups
}

// maxNesting is how deep an index may lie in indexes.
const maxNesting = 8

// resolve follows an image's target to the manifest for this platform and its
// configuration, as the CRI does (containerd, core/images/image.go: Manifest).
// The last of the group's documents is the configuration; there are none if any
// of them is missing.
func (s *store) resolve(n int32, digest string) (g group, reportedBytes int64) {
	for range maxNesting {
		document, ok := s.contents.Documents[digest]
		if _, there := s.byName[name{n, nodeBlob, "", digest}]; !ok || !there {
			return group{}, 0
		}
		g.documents = append(g.documents, digest)
		reportedBytes += document.SizeBytes
		switch {
		case document.Config != "":
			config, ok := s.contents.Documents[document.Config]
			if _, there := s.byName[name{n, nodeBlob, "", document.Config}]; !ok || !there {
				return group{}, 0
			}
			g.documents = append(g.documents, document.Config)
			g.layers, g.chainIDs = document.Layers, config.ChainIDs
			reportedBytes += document.ConfigSizeBytes
			for _, l := range document.Layers {
				reportedBytes += l.SizeBytes
			}
			return g, reportedBytes
		case len(document.Manifests) > 0:
			digest = document.Manifests[0]
		default:
			return group{}, 0
		}
	}
	return group{}, 0
}

func (s *store) record(node int32) *Record {
	o := s.objects[node]
	return &s.contents.Namespaces[o.namespace].Images[o.index]
}

func (s *store) blob(n int32, digest string) *Blob {
	node, ok := s.byName[name{n, nodeBlob, "", digest}]
	if !ok {
		return nil
	}
	return &s.contents.Namespaces[n].Blobs[s.objects[node].index]
}

// sum computes what images take and would free, and whether they can be pulled
// again.
func (p *Picture) sum() {
	reach := newReach(p.store.graph)
	death := p.store.graph.death()
	duplicates := map[int32]bool{}
	for i := range p.Images {
		image, g := &p.Images[i], &p.groups[i]
		reached := reach.of(g.records)
		image.Nominal = p.store.amount(reached)
		image.NotRepullable = p.store.notRepullable(g, reached)
		image.Repullable = image.NotRepullable == ""
		image.Exclusive = p.store.amount(death.remove(g.records))
		death.again()
		twice := p.store.duplicates(p.namespace(image.Namespace), g)
		image.Duplicate = p.store.amount(twice)
		for _, node := range twice {
			duplicates[node] = true
		}
	}
	all := make([]int32, len(p.store.objects))
	for node := range all {
		all[node] = int32(node)
	}
	p.Total, p.Duplicate = p.store.amount(all), p.store.amount(slices.Collect(maps.Keys(duplicates)))
	p.mortal = make([]bool, len(p.store.objects))
	for i := range p.groups {
		if i > 0 && p.Images[i].Namespace != p.Images[i-1].Namespace {
			death.again()
		}
		if !p.Images[i].Resolved {
			continue
		}
		for _, n := range death.remove(p.groups[i].records) {
			p.mortal[n] = true
		}
	}
}

func (p *Picture) namespace(wanted string) int32 {
	i, _ := slices.BinarySearchFunc(p.store.contents.Namespaces, wanted, func(ns Namespace, name string) int { return cmp.Compare(ns.Name, name) })
	return int32(i)
}

// duplicates are the nodes with the bytes of those compressed layers that also
// exist unpacked.
func (s *store) duplicates(n int32, g *group) (out []int32) {
	if len(g.layers) != len(g.chainIDs) {
		return nil // not layers in the usual sense
	}
	for i, l := range g.layers {
		node, ok := s.byName[name{n, nodeBlob, "", l.Digest}]
		if !ok || !s.unpacked(n, g.chainIDs[i]) {
			continue
		}
		if carrier := s.carrier(node); !slices.Contains(out, carrier) {
			out = append(out, carrier)
		}
	}
	return out
}

func (s *store) unpacked(n int32, chainID string) bool {
	for _, sn := range s.contents.Snapshotters {
		if _, ok := s.byName[name{n, nodeSnapshot, sn.Name, chainID}]; ok {
			return true
		}
	}
	return false
}

// reach follows references.
type reach struct {
	g     *graph
	seen  []int32
	round int32
	stack []int32
}

func newReach(g *graph) *reach { return &reach{g: g, seen: make([]int32, len(g.part))} }

// of returns nodes and everything that they refer to. The result is valid until
// the next call.
func (r *reach) of(nodes []int32) (out []int32) {
	r.round++
	r.stack = append(r.stack[:0], nodes...)
	for len(r.stack) > 0 {
		n := r.stack[len(r.stack)-1]
		r.stack = r.stack[:len(r.stack)-1]
		if r.seen[n] == r.round {
			continue
		}
		r.seen[n] = r.round
		out = append(out, n)
		r.stack = append(r.stack, r.g.edges(n)...)
	}
	return out
}
