package view

import "github.com/cleave-cri/cleave/internal/node"

// Unmeasured is the name of the owner that stands for usage which is not traced to its owners yet.
const Unmeasured = "not measured yet"

// splitUnmeasured divides the unattributed usage of a disk on which some owner's directory has no figure yet. Only what a
// search has found outside of all owners' directories is known to have no owner; the rest may be a pod's.
// Other holders are returned as they are.
func splitUnmeasured(h node.Holder) []node.Holder {
	if h.Name != node.HolderNone || h.UID != "" || !h.AtLeast {
		return []node.Holder{h}
	}
	unowned := node.Holder{Name: node.HolderNone, Device: h.Device, Largest: h.Largest}
	for _, found := range h.Largest {
		unowned.Bytes = min(unowned.Bytes+found.Bytes, h.Bytes)
		unowned.Inodes = min(unowned.Inodes+found.Inodes, h.Inodes)
	}
	unmeasured := node.Holder{Name: Unmeasured, Device: h.Device, Bytes: h.Bytes - unowned.Bytes, Inodes: h.Inodes - unowned.Inodes}
	if unowned.Bytes > unmeasured.Bytes {
		unowned.Grew = h.Grew
	} else {
		unmeasured.Grew = h.Grew
	}
	if len(h.Largest) == 0 {
		return []node.Holder{unmeasured}
	}
	return []node.Holder{unowned, unmeasured}
}
