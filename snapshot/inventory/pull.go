package inventory

import (
	"fmt"
	"strings"
	"time"
)

// PullLayer is a layer of an image that is to be pulled.
type PullLayer struct {
	Descriptor
	ChainID string
}

// PullSize is what pulls write.
type PullSize struct {
	DownloadBytes, UnpackBytes int64
	// Inodes are those of unpacked layers. They are measured, and never estimated.
	Inodes int64
	// Partial says that a part could not be measured, so that the figures may be too low.
	Partial bool
}

const (
	// leastRatio is below 1 because a layer may be an uncompressed archive, whose headers take no blocks.
	leastRatio = 0.9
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

// Pulls returns the estimator for a namespace whose images are unpacked by a snapshotter. What was
// written from a time on counts as missing, so that a running pull is estimated as a whole.
func (p *Picture) Pulls(namespace, snapshotter string, from time.Time) (Pulls, error) {
	if len(p.Unread) > 0 {
		return Pulls{}, fmt.Errorf("read containerd's store: %s", p.Unread[0])
	}
	s := p.store
	out := Pulls{Ratio: usualRatio, downloaded: map[string]int64{}, unpacked: map[string]bool{}}
	for _, ns := range s.contents.Namespaces {
		for _, b := range ns.Blobs {
			if b.CreatedAt.Before(from) {
				out.downloaded[b.Digest] = b.SizeBytes
			}
		}
		if ns.Name != namespace {
			continue
		}
		for _, in := range ns.Ingests { // they are resumed; a reference ends in "-" and the digest
			if digest := in.Ref[strings.LastIndexByte(in.Ref, '-')+1:]; in.StartedAt.Before(from) {
				out.downloaded[digest] = max(out.downloaded[digest], in.OffsetBytes)
			}
		}
		for _, sn := range ns.Snapshots {
			if sn.Snapshotter == snapshotter {
				out.unpacked[sn.Key] = sn.CreatedAt.Before(from)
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

// Most returns an estimator for the most that pulls add to any store, short of freak images.
func Most() Pulls { return Pulls{Ratio: maxRatio} }

// Least returns an estimator for the least that pulls add.
func (p Pulls) Least() Pulls {
	p.Ratio = leastRatio
	return p
}

// Missing returns the bytes that are still to be downloaded for some layers, and an estimate of
// those to be unpacked. A layer that is listed twice counts once.
func (p Pulls) Missing(layers []PullLayer) (size PullSize) {
	blobs, chains := map[string]bool{}, map[string]bool{}
	for _, l := range layers {
		if p.unpacked[l.ChainID] || chains[l.ChainID] {
			continue
		}
		size.UnpackBytes += int64(float64(l.SizeBytes) * p.Ratio)
		if !blobs[l.Digest] {
			size.DownloadBytes += max(0, l.SizeBytes-p.downloaded[l.Digest])
		}
		blobs[l.Digest], chains[l.ChainID] = true, true
	}
	return size
}
