package engine

import (
	"slices"
	"time"
)

// correctionHold is how long an owner's new pods wait after an eviction under [Config.KubeletLag]. One that took the
// room again before the kubelet's pass has ended would cost the pod that the eviction was to save.
const correctionHold = 15 * time.Second

// inKubeletsPlace returns the victim under [Config.KubeletLag]: the pod that the kubelet would evict with current
// figures. There is none unless its old ones may cost a pod that would otherwise stay.
func (p policy) inKubeletsPlace() []Eviction {
	if p.history == nil || p.Own {
		return nil
	}
	ranking := p.config.Options.rank(p.Threshold.Signal, p.layout, p.in.Pods, p.stats)
	ranking = slices.DeleteFunc(ranking, func(r Ranked) bool { return r.Critical })
	needed := 0
	for missing := max(p.Line-p.Available, 1); needed < len(ranking) && missing > 0; needed++ {
		missing -= max(ranking[needed].Usage.Value(), p.history.now().Pods[ranking[needed].UID].Evictable)
	}
	if needed == len(ranking) {
		return nil
	}
	// At worst the kubelet has the lowest figure of each pod that has to go, and the highest of each other.
	goes, stays := p.firstAt(ranking[:needed], false), p.firstAt(ranking[needed:], true)
	if compareUsage(&goes, &stays) < 0 {
		return nil
	}
	r := ranking[0]
	e := p.config.evict(r.pod, p.Threshold, p.stats[r.UID], p.observed())
	e.GraceSeconds = r.pod.graceWhileKubeletWaits(e.GraceSeconds)
	return []Eviction{*e}
}

// firstAt is the first of some pods if each is ranked by its highest or its lowest usage within the kubelet's lag.
func (p policy) firstAt(pods []Ranked, highest bool) Ranked {
	recent := p.history.last(p.config.KubeletLag)
	pods = slices.Clone(pods)
	for i := range pods {
		r := &pods[i]
		var grown, shrunk int64
		now := recent.now().Pods[r.UID].Evictable
		for _, then := range recent {
			grown, shrunk = max(grown, now-then.Pods[r.UID].Evictable), max(shrunk, then.Pods[r.UID].Evictable-now)
		}
		if now == 0 || recent.now().At.Sub(recent[0].At) < p.config.KubeletLag { // too small or too early to tell
			grown = r.Usage.Value()
		}
		change := -min(grown, max(r.Usage.Value()-1, 0)) // a pod that has something always had
		if highest {
			change = shrunk
		}
		r.Over = *quantity(r.Over.Value() + change)
		r.Exceeds = r.Over.Sign() > 0
	}
	return slices.MinFunc(pods, func(a, b Ranked) int { return compareUsage(&a, &b) })
}
