package inventory

import (
	"fmt"
	"strings"
)

// PullLayer is a layer of an image that is to be pulled.
type PullLayer struct {
	Descriptor
	ChainID string
}

const (
	// usualRatio is unpacked to compressed bytes until a node has learnedFrom compressed bytes.
	usualRatio  = 2.5
	learnedFrom = 16 << 20
	// maxRatio keeps one image of zeros from costing all others.
	maxRatio = 5
)

// Pulls estimates what pulls add to a store.
type Pulls struct {
	// Ratio is unpacked to compressed bytes of the layers in the store.
	Ratio float64

	downloaded map[string]int64 // by digest
	unpacked   map[string]bool  // by chain ID
}

// Pulls returns the estimator for a namespace whose images are unpacked by a snapshotter.
func (p *Picture) Pulls(namespace, snapshotter string) (Pulls, error) {
	if len(p.Unread) > 0 {
		return Pulls{}, fmt.Errorf("read containerd's store: %s", p.Unread[0])
	}
	s := p.store
	out := Pulls{Ratio: usualRatio, downloaded: map[string]int64{}, unpacked: map[string]bool{}}
	for _, ns := range s.contents.Namespaces {
		for _, b := range ns.Blobs {
			out.downloaded[b.Digest] = b.SizeBytes
		}
		if ns.Name != namespace {
			continue
		}
		for _, in := range ns.Ingests { // they are resumed; a reference ends in "-" and the digest
			digest := in.Ref[strings.LastIndexByte(in.Ref, '-')+1:]
			out.downloaded[digest] = max(out.downloaded[digest], in.OffsetBytes)
		}
		for _, sn := range ns.Snapshots {
			if sn.Snapshotter == snapshotter {
				out.unpacked[sn.Key] = true
			} else if sn.Snapshotter != "overlayfs" { // some download nothing
				return Pulls{}, fmt.Errorf("the space that snapshotter %s needs is unknown", sn.Snapshotter)
			}
		}
	}
	var compressed, unpacked int64
	counted := map[int32]bool{}
	for i, g := range p.groups {
		if p.Images[i].Namespace != namespace || len(g.layers) != len(g.chainIDs) {
			continue
		}
		for j, l := range g.layers {
			node, ok := s.byName[name{p.namespace(namespace), nodeSnapshot, snapshotter, g.chainIDs[j]}]
			if ok && !counted[node] && s.known[s.carrier(node)] {
				counted[node] = true
				compressed, unpacked = compressed+l.SizeBytes, unpacked+s.figures[s.carrier(node)].Bytes
			}
		}
	}
	if compressed >= learnedFrom {
		out.Ratio = min(max(float64(unpacked)/float64(compressed), 1), maxRatio)
	}
	return out, nil
}

// Missing returns the bytes that are still to be downloaded for some layers, and an estimate of
// those to be unpacked. A layer that is listed twice counts once.
func (p Pulls) Missing(layers []PullLayer) (download, unpack int64) {
	blobs, chains := map[string]bool{}, map[string]bool{}
	for _, l := range layers {
		if p.unpacked[l.ChainID] || chains[l.ChainID] {
			continue
		}
		unpack += int64(float64(l.SizeBytes) * p.Ratio)
		if !blobs[l.Digest] {
			download += max(0, l.SizeBytes-p.downloaded[l.Digest])
		}
		blobs[l.Digest], chains[l.ChainID] = true, true
	}
	return download, unpack
}
