package cluster

import (
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/kube"
)

// allKnown says whether all pods of this node are known: every source has answered within maxAge,
// without a problem or an unreadable pod, and the UID of each static pod, given as namespace/name,
// is known. Otherwise a pod that is not known does not count as gone. The kubelet's own list is
// neither necessary, as it often may not be read, nor sufficient: a kubelet that has just started
// does not know all pods yet.
func allKnown(view kube.View, static []string, now time.Time, maxAge time.Duration) bool {
	sources := slices.DeleteFunc(slices.Clone(view.Sources), func(s kube.SourceState) bool { return s.Name == kube.SourceKubelet })
	if len(sources) == 0 {
		return false
	}
	for _, s := range sources {
		if s.AsOf == nil || now.Sub(*s.AsOf) > maxAge || s.Problem != "" {
			return false
		}
	}
	known := map[string]bool{}
	for _, k := range view.All() {
		// Any other pod may have the same name, as long as there is no mirror pod.
		known[k.Pod.String()] = known[k.Pod.String()] || k.Pod.Mirror || k.Pod.APIUID == ""
	}
	return !slices.ContainsFunc(static, func(name string) bool { return !known[name] })
}

// fatesOf decides what happens to the remains of pods. Unless all pods are known, none counts as gone.
func fatesOf(view kube.View, complete bool) garbage.Pods {
	fates := garbage.Pods{Fate: map[string]garbage.PodFate{}, SourcesReady: complete, Synced: complete}
	all := view.All()
	for _, known := range all {
		fate := garbage.Alive
		if known.Pod.Phase == "Succeeded" || known.Pod.Phase == "Failed" {
			fate = garbage.Ended
		}
		fates.Fate[known.Pod.UID] = fate
	}
	for _, known := range all {
		// It may be the mirror of a static pod whose manifest is not in a folder. That protects it
		// from no eviction, but the remains of that static pod must not be deleted because it is
		// unknown.
		if _, ok := fates.Fate[known.Pod.StandsFor]; !ok && known.Pod.StandsFor != "" {
			fates.Fate[known.Pod.StandsFor] = garbage.Alive
		}
	}
	return fates
}
