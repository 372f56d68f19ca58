package node

import (
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/internal/node/owners"
	"github.com/cleave-cri/cleave/usage"
)

// ClaimID identifies a PersistentVolumeClaim. Volume, if it is known, tells it from an earlier claim of the same name.
type ClaimID struct{ Namespace, Name, Volume string }

// Claim is a claim whose volume is on this node's disks.
type Claim struct {
	ClaimID
	// Pods are the UIDs of the pods that mount it.
	Pods []string
	// Used is nil until all of it is measured.
	Used *usage.Usage
}

// Claims groups the ledger by claim. A claim has several folders if pods mount only subpaths of it. The retained volume of
// an earlier claim with the same name does not count.
func (s *State) Claims() (out []Claim) {
	seen := map[string]bool{}
	for i, first := range s.Host.volumes { // those in use come first
		namespace, name, named := strings.Cut(first.claim, "/")
		if !named || seen[first.claim] {
			continue
		}
		seen[first.claim] = true
		c, entries := Claim{ClaimID: ClaimID{namespace, name, first.name}}, Ledger(nil)
		for _, v := range s.Host.volumes[i:] {
			if v.claim == first.claim && v.name == first.name && (len(v.users) > 0) == (len(first.users) > 0) {
				entries = slices.Concat(entries, s.Ledger.of(owners.Volume, v.path), s.Ledger.of(owners.WholeVolume, v.path))
				c.Pods = append(c.Pods, v.users...)
			}
		}
		if entries.total().Unmeasured == 0 {
			c.Used = entries.Sum()
		}
		out = append(out, c)
	}
	return out
}
