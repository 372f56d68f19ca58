package sizing

import (
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/episode"
	"github.com/cleave-cri/cleave/internal/assessment/podusage"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
)

// addEviction adds the usage that the message of an eviction for space proves. Without cleave nothing else remains of it.
func (w *workload) addEviction(message string, at time.Time) {
	r := episode.Parse(message)
	u := Usage{EvictedAt: at, PeakBytes: clamp.Uint64(r.LimitBytes) + 1}
	switch r.Rule {
	case episode.PodLimit:
	case episode.ContainerLimit:
		u.Containers = map[string]uint64{r.Subject: u.PeakBytes}
	case episode.VolumeLimit:
		u.EmptyDirs = map[string]uint64{r.Subject: u.PeakBytes}
	case episode.NodeSpace:
		u.PeakBytes = clamp.Uint64(r.Used())
		// The message leaves out emptyDirs, so by itself it says nothing about a pod that has one.
		if w.usage == nil && (u.PeakBytes == 0 || len(podusage.SpecOf(&w.spec().Template.Spec).Volumes) > 0) {
			w.evicted = true
			return
		}
	default:
		return
	}
	w.add(u)
}

// lastChange is when an evicted pod ended.
func lastChange(p *podusage.Object) time.Time {
	at := p.CreationTimestamp.Time
	for _, c := range p.Status.Conditions {
		if c.LastTransitionTime.After(at) {
			at = c.LastTransitionTime.Time
		}
	}
	return at
}
