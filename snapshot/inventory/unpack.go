package inventory

// NeedPull lists the images of a namespace that can't be unpacked for a snapshotter, by
// ID, with their names: some of their layers are missing there, and a compressed layer
// that this would need was deleted (containerd's discard_unpacked_layers). containerd
// still reports them as present, so that they are not pulled and no container can be
// created from them.
func (c *Contents) NeedPull(namespace, snapshotter string) map[string][]string {
	s := &store{contents: c, byName: map[name]int32{}}
	s.list()
	out := map[string][]string{}
	for n := range c.Namespaces {
		ns := &c.Namespaces[n]
		if ns.Name != namespace {
			continue
		}
		for i := range ns.Images {
			g, _ := s.resolve(int32(n), ns.Images[i].Target)
			if len(g.documents) == 0 || s.unpacks(int32(n), &g, snapshotter) {
				continue
			}
			id := g.documents[len(g.documents)-1]
			out[id] = append(out[id], ns.Images[i].Name)
		}
	}
	return out
}

// Unpacks reports whether a namespace has an image with an ID that is unpacked for a snapshotter, or can be.
func (c *Contents) Unpacks(namespace, snapshotter, id string) bool {
	s := &store{contents: c, byName: map[name]int32{}}
	s.list()
	for n, ns := range c.Namespaces {
		for _, image := range ns.Images {
			if ns.Name != namespace {
				break
			}
			if g, _ := s.resolve(int32(n), image.Target); len(g.documents) > 0 && g.documents[len(g.documents)-1] == id {
				return len(g.layers) == len(g.chainIDs) && s.unpacks(int32(n), &g, snapshotter)
			}
		}
	}
	return false
}

// unpacks reports whether an image is unpacked for a snapshotter or can be.
func (s *store) unpacks(n int32, g *group, snapshotter string) bool {
	if len(g.layers) != len(g.chainIDs) {
		return true // not ordinary layers
	}
	for i := len(g.layers) - 1; i >= 0; i-- {
		if _, ok := s.byName[name{n, nodeSnapshot, snapshotter, g.chainIDs[i]}]; ok {
			return true // all layers below it are unpacked, too
		}
		if _, ok := s.byName[name{n, nodeBlob, "", g.layers[i].Digest}]; !ok {
			return false
		}
	}
	return true
}
