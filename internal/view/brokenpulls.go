package view

import (
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/ranking"
)

// brokenPulls is the owner of what only the leases of broken pulls keep.
const brokenPulls = "broken pulls"

// PullGroups divides the holder of images, under which the ledger has all of containerd's layers and downloads, if a
// survey has found broken pulls among them. Its growth goes to the larger part.
func (s Status) PullGroups() (out []ranking.Group) {
	for _, h := range s.Holders {
		sum := s.Prunable.Of(h.Device, "broken-pulls")
		if h.UID != "" || h.Name != node.HolderImages || sum.Bytes <= 0 {
			continue
		}
		pulls := node.Holder{Name: brokenPulls, Device: h.Device, Bytes: min(clamp.Uint64(sum.Bytes), h.Bytes), Inodes: min(clamp.Uint64(sum.Inodes), h.Inodes)}
		h.Bytes, h.Inodes, h.Parts = h.Bytes-pulls.Bytes, h.Inodes-pulls.Inodes, nil
		if pulls.Bytes > h.Bytes {
			pulls.Grew, h.Grew = h.Grew, nil
		}
		out = append(out, ranking.Group{Holder: pulls}, ranking.Group{Holder: h})
	}
	return out
}
