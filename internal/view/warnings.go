package view

import (
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// Unpullable are the unused images that no registry has, such as imported ones.
type Unpullable struct {
	Images []string `json:"images"`
	// Protected says that the kubelet's garbage collection leaves them alone at the moment.
	Protected bool `json:"protected"`
	// Filling says that they are no longer pinned because their disk is filling.
	Filling bool `json:"filling,omitempty"`
}

// Unwatched names the filesystems for which the kubelet evicts no pod, because it does not measure them.
func (s Status) Unwatched() (names []string) {
	for _, f := range s.Filesystems {
		if s.Kubelet.found() && !s.watched(f) {
			names = append(names, f.name())
		}
	}
	return names
}

// LayersUnguarded says that a pod can fill the disk of writable layers, and neither the kubelet nor
// cleave evicts it.
func (s Status) LayersUnguarded() bool {
	if !s.Kubelet.found() || s.PID == 0 || s.Reclaims() && !s.Reclaim.ReportsOnly {
		return false
	}
	f, known := s.withRole(fsstats.ContainerFS)
	return known && !s.watched(f)
}

// HeldBack are the pods that cleave keeps from starting.
func (s Status) HeldBack() []assessment.Hold {
	if s.Reclaim == nil {
		return nil
	}
	return s.Reclaim.HeldBack
}

func addHolds(out *Lines, holds []assessment.Hold) {
	var lines []string
	for _, h := range holds {
		lines = append(lines, termtext.Name(h.String()))
	}
	out.add("HELD", atMost(lines, "more pod")...)
}
