package node

import (
	"sync"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/history"
)

// scarcity says which disks matter most to the next measurement. Walks ask it at each read.
type scarcity struct {
	mu sync.Mutex
	// of has only those that are scarce in some way; guarded by mu.
	of map[index.FS]scarce
}

// scarce is how a disk was at its last poll.
type scarce struct {
	// near says that it is short, or less than a margin above its line.
	near bool
	// inodes says that it is that or nearly full, and has fewer of them to spare than of bytes.
	inodes bool
}

func (s *scarcity) note(state *State, f fsstats.Filesystem) {
	of := assessment.Filesystem{Lines: state.Lines}
	of.Capacity, of.Available = history.AmountOf(f.CapacityBytes, 0), history.AmountOf(f.AvailableBytes, 0)
	if _, counted := f.InodesUsed(); counted {
		of.Capacity, of.Available = history.AmountOf(f.CapacityBytes, *f.InodesTotal), history.AmountOf(f.AvailableBytes, *f.InodesFree)
	}
	for _, p := range state.Layout.Places {
		if p.Filesystem.Device == f.Device {
			of.Roles = append(of.Roles, string(p.Role))
		}
	}
	k := state.Kubelet.ToAssess()
	bytes, inodes := of.Disk(k, false), of.Disk(k, true)
	var now scarce
	for _, d := range []assessment.Disk{bytes, inodes} {
		if d.Capacity > 0 && (d.Lacks() > 0 || d.NearlyFull()) {
			now = scarce{near: now.near || d.Lacks() > 0, inodes: d.Inodes && d.Room() < bytes.Room()}
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.of[fsOf(f)] = now; now == (scarce{}) {
		delete(s.of, fsOf(f))
	}
}

func (s *scarcity) get(fs index.FS) scarce {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.of[fs]
}
