package view

import (
	"fmt"
	"slices"

	"github.com/cleave-cri/cleave/agent/node"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/explain"
)

// WithSparedWriters says that reclaim.spareHostPathWriters is on, and names the pods that it spares. The engine
// is not told what pods write to hostPaths then, so it takes that for growth of the host.
func (s *Status) WithSparedWriters() {
	if s.spares = true; s.Reclaim == nil {
		return
	}
	for i := range s.Reclaim.Next {
		n := &s.Reclaim.Next[i]
		if _, n.Spared = s.sparedWriter(n.Signal); n.Spared != "" && findsNoCause(n.NoVictim) {
			n.NoVictim = n.Spared
		}
	}
}

// findsNoCause says whether the text of [explain.NoVictim] means that the engine knows of no pod that fills the disk.
func findsNoCause(why string) bool {
	return why == explain.NoVictim(engine.Decision{NoVictim: "HoldFire"}) || why == explain.NoVictim(engine.Decision{NoVictim: "OnlyWhoHelps"})
}

// sparedWriter is the pod that fills the disk of a signal through a hostPath or a local volume, and why it stays.
// Both are empty if there is none, or if such pods are not spared.
func (s Status) sparedWriter(signal engine.Signal) (uid, why string) {
	i := slices.IndexFunc(s.Filesystems, func(f FilesystemStatus) bool { return slices.Contains(f.Roles, node.RoleOf(signal)) })
	if !s.spares || i < 0 {
		return "", ""
	}
	r, _ := room(s.Filesystems[i], s.Kubelet.thresholds(), signal.Resource() == engine.Inodes)
	h, fair := r.fastest(r.Rank(s.Holders, len(s.Holders)))
	grew, lasting := positive(r.growthOf(h)), r.amountOf(h)-r.amountOf(Evictable(h))
	if !fair || h.UID == "" || !r.threatenedBy(grew) || 2*lasting <= grew {
		return "", ""
	}
	h.Parts = slices.DeleteFunc(slices.Clone(h.Parts), func(p node.HeldPart) bool { return p.Class != node.ClassHostPath && p.Class != node.ClassLocal })
	h.Bytes, h.Inodes = lasting, lasting // only what is short is printed
	return h.UID, fmt.Sprintf("%s has written %s, but reclaim.spareHostPathWriters keeps it from being evicted for that", HolderName(h), describe(r, h))
}

// WithSparedWriters adds the pods that reclaim.spareHostPathWriters spares, by a status that names them.
func (e *Explained) WithSparedWriters(s Status) {
	for i := range e.Filesystems {
		f := &e.Filesystems[i]
		if _, why := s.sparedWriter(f.Signal); why != "" {
			f.Sentences = slices.Insert(f.Sentences, 1, why+".")
		}
	}
}
