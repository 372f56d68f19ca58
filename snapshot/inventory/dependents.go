package inventory

import (
	"fmt"
	"slices"
	"strings"
)

// Dependents is what has to be removed with a layer so that the next pull unpacks it again:
// containerd skips each layer that it has a record of.
type Dependents struct {
	// Images are those with the layer.
	Images []*Image
	// Snapshots are the keys of the layer and of all snapshots on it, children first.
	Snapshots []string
}

// DependentsOf lists the dependents of a layer on which nothing has run since the boot. The error
// names one that the kubelet would not bring back.
func (p *Picture) DependentsOf(namespace, snapshotter, chainID string) (d Dependents, err error) {
	for i := range p.Images {
		switch image := &p.Images[i]; {
		case image.Namespace != namespace || !slices.Contains(p.groups[i].chainIDs, chainID):
		case image.Pinned:
			return Dependents{}, fmt.Errorf("image %s is pinned", image.Names[0])
		case !image.Repullable:
			return Dependents{}, fmt.Errorf("image %s can't be pulled again: %s", image.Names[0], image.NotRepullable)
		default:
			d.Images = append(d.Images, image)
		}
	}
	for n := range p.store.contents.Namespaces {
		ns := &p.store.contents.Namespaces[n]
		if ns.Name != namespace {
			continue
		}
		for _, sn := range slices.Backward(ns.tree(snapshotter, chainID)) {
			if !ns.disposable(sn) {
				return Dependents{}, fmt.Errorf("snapshot %s uses it and belongs to no pod", sn.Key)
			}
			d.Snapshots = append(d.Snapshots, sn.Key)
		}
	}
	return d, nil
}

// tree lists a snapshot and all that are on it, parents first.
func (ns *Namespace) tree(snapshotter, key string) (out []*Snapshot) {
	children := map[string][]*Snapshot{}
	for i := range ns.Snapshots {
		switch sn := &ns.Snapshots[i]; {
		case sn.Snapshotter != snapshotter:
		case sn.Key == key:
			out = append(out, sn)
		default:
			children[sn.Parent] = append(children[sn.Parent], sn)
		}
	}
	for i := 0; i < len(out); i++ {
		out = append(out, children[out[i].Key]...)
	}
	return out
}

// disposable says that a snapshot of an earlier boot is a copy of an image's files, or belongs to a
// pod's container. The kubelet never starts that again; other clients of containerd do.
func (ns *Namespace) disposable(sn *Snapshot) bool {
	for i := range ns.Containers {
		if c := &ns.Containers[i]; c.Snapshotter == sn.Snapshotter && c.SnapshotKey == sn.Key {
			return c.Labels[LabelKind] != ""
		}
	}
	if sn.Kind == Committed {
		return strings.HasPrefix(sn.Key, "sha256:")
	}
	// The key of an image volume is its path (containerd, internal/cri/server/helpers.go).
	return sn.Unpacking() || strings.Contains(sn.Key, "/image-volumes/")
}
