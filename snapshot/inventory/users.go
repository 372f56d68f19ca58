package inventory

import (
	"cmp"
	"regexp"
	"slices"
)

// unpackingKey matches the key under which containerd unpacks a layer, as its
// clients see it. Names of containers can't contain a space, so none matches
// (CTD-24, CTD-26).
var unpackingKey = regexp.MustCompile(`^extract-\S+ sha256:[0-9a-f]{64}$`)

// Unpacking says that a snapshot is a layer that is being unpacked. It must not
// have an owner.
func (s *Snapshot) Unpacking() bool { return s.Kind == Active && unpackingKey.MatchString(s.Key) }

// layerKey matches the key of an image's layer, which is its chain ID.
var layerKey = regexp.MustCompile(`^sha256:[0-9a-f]{64}$`)

// use finds the users of images: containers by the image's name, and by the
// layer that their snapshot starts from, even if the name now refers to another
// image. Images with the same layers can't be told apart that way, so they are
// in use together. An image with the same ID or target in another namespace is
// the same image, even if its blobs are only here.
func (p *Picture) use() {
	c := p.store.contents
	byID := map[string][]int{} // also by target
	byChain := map[name][]int{}
	byRecord := map[int32]int{}
	for i := range p.Images {
		byID[p.Images[i].ID] = append(byID[p.Images[i].ID], i)
		if top := p.groups[i].topChain(); top != "" {
			k := name{namespace: p.namespace(p.Images[i].Namespace), key: top}
			byChain[k] = append(byChain[k], i)
		}
		for _, r := range p.groups[i].records {
			byRecord[r] = i
			if target := p.store.record(r).Target; !slices.Contains(byID[target], i) {
				byID[target] = append(byID[target], i)
			}
		}
	}
	add := func(images []int, u User) {
		for _, i := range images {
			if users := &p.Images[i].Users; !slices.Contains(*users, u) {
				*users = append(*users, u)
			}
		}
	}
	used := func(images []int, u User) {
		for _, i := range images {
			add(byID[p.Images[i].ID], u)
			for _, r := range p.groups[i].records {
				add(byID[p.store.record(r).Target], u)
			}
		}
	}
	for n := range c.Namespaces {
		ns := &c.Namespaces[n]
		at := int32(n)
		owners := map[name]User{}
		for i := range ns.Containers {
			ct := &ns.Containers[i]
			u := User{Kind: UserContainer, Namespace: ns.Name, ID: ct.ID}
			if ct.Labels[LabelKind] == KindSandbox {
				u.Kind = UserSandbox
			}
			owners[name{at, nodeSnapshot, ct.Snapshotter, ct.SnapshotKey}] = u
			if record, ok := p.store.find(at, target{kind: nodeRecord, key: ct.Image}); ok {
				used([]int{byRecord[record]}, u)
			} else {
				used(byID[ct.Image], u)
			}
		}
		for i := range ns.Snapshots {
			sn := &ns.Snapshots[i]
			if sn.Kind == Committed {
				continue
			}
			u, owned := owners[name{at, nodeSnapshot, sn.Snapshotter, sn.Key}]
			switch {
			case owned:
			case sn.Unpacking():
				u = User{Kind: UserUnpack, Namespace: ns.Name, ID: sn.Key}
			default:
				u = User{Kind: UserVolume, Namespace: ns.Name, ID: sn.Key}
			}
			used(p.store.nearest(at, sn, byChain), u)
		}
	}
	for i := range p.Images {
		slices.SortFunc(p.Images[i].Users, func(a, b User) int {
			return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.ID, b.ID))
		})
	}
}

// nearest returns the images that a snapshot starts from: those whose top layer comes first in its chain of parents. Other
// snapshots may lie between, such as a copy with other file owners (CTD-30), or Docker's ID-init.
func (s *store) nearest(n int32, sn *Snapshot, byTop map[name][]int) []int {
	snapshots := s.contents.Namespaces[n].Snapshots
	for parent, left := sn.Parent, len(snapshots); parent != "" && left > 0; left-- { // the bound ends a cycle
		if images := byTop[name{namespace: n, key: parent}]; images != nil {
			return images
		}
		node, ok := s.byName[name{n, nodeSnapshot, sn.Snapshotter, parent}]
		if !ok || layerKey.MatchString(parent) { // an image below that layer is not needed for it
			break
		}
		parent = snapshots[s.objects[node].index].Parent
	}
	return nil
}
