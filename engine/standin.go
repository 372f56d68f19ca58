package engine

import (
	"slices"
	"time"
)

// kubeletInterval is the time between two passes of the kubelet (SYN-1).
const kubeletInterval = 10 * time.Second

// inKubeletsPlace returns the victims under [Config.KubeletLag]: those that the kubelet would evict too if its
// figures were current. There are none unless its old figures may cost another pod.
func (p policy) inKubeletsPlace(victims []Eviction) []Eviction {
	current := p.config.Options.rank(p.Threshold.Signal, p.layout, p.in.Pods, p.stats)
	current = slices.DeleteFunc(current, func(r Ranked) bool { return r.Critical })
	deserved := p.evictedBy(current)
	victims = slices.DeleteFunc(victims, func(e Eviction) bool { return e.LeavesData() || !slices.Contains(deserved, e.UID) })
	mistaken := slices.ContainsFunc(p.evictedBy(p.lagging(current, victims)), func(uid string) bool { return !slices.Contains(deserved, uid) })
	if p.Own || !mistaken {
		return nil
	}
	return victims
}

// evictedBy lists the pods that the kubelet evicts by a ranking before it finds the disk above the line.
func (p policy) evictedBy(ranking []Ranked) (uids []string) {
	missing := max(p.Line-p.Available, 1) + truncate(float64(p.Rate)*kubeletInterval.Seconds())
	for i := 0; i < len(ranking) && missing > 0; i++ {
		uids = append(uids, ranking[i].UID)
		missing -= p.history.now().Pods[ranking[i].UID].Evictable
	}
	return uids
}

// lagging is the worst that the kubelet's lag can make of a ranking: it has the lowest recent figure of each victim.
func (p policy) lagging(ranking []Ranked, victims []Eviction) []Ranked {
	ranking = slices.Clone(ranking)
	for i := range ranking {
		r := &ranking[i]
		if !slices.ContainsFunc(victims, func(e Eviction) bool { return e.UID == r.UID }) {
			continue
		}
		lowest := r.Usage.Value()
		for _, u := range p.history.last(p.config.KubeletLag) {
			lowest = min(lowest, max(u.Pods[r.UID].Evictable, 1)) // a running pod always has something
		}
		r.Over = *quantity(r.Over.Value() - (r.Usage.Value() - lowest))
		r.Exceeds = r.Over.Sign() > 0
	}
	slices.SortStableFunc(ranking, func(a, b Ranked) int { return compareUsage(&a, &b) })
	return ranking
}
