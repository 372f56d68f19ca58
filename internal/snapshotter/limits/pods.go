package limits

import (
	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/kube"
)

// OfPods is the [Source] of pods' own limits: a container's writable layer may grow to its limit of
// ephemeral storage, but not beyond the configured limit for all. The kubelet evicts a pod some
// time after it exceeds its limit (LSE-9, LSE-12); the kernel never lets it exceed one.
type OfPods struct {
	Pods kube.View
	// Most is the configured limit for each container, 0 for none.
	Most uint64
}

var _ Source = OfPods{}

// WritableLayer implements [Source]. A container without a limit of its own gets the configured
// one. For a pod that is unknown or can't be fully parsed, the limit is unknown.
func (p OfPods) WritableLayer(c Container) (bytes uint64, known bool) {
	k, ok := p.Pods.Pod(c.PodUID, c.PodNamespace, c.PodName)
	if !ok || len(k.Pod.Faults) > 0 {
		return 0, false
	}
	own, ok := ownLimit(k.Pod, c.Name)
	switch {
	case !ok:
		return 0, false
	case own == 0:
		return p.Most, true
	case p.Most == 0:
		return max(own, config.MinLayerBytes), true
	default:
		return min(max(own, config.MinLayerBytes), p.Most), true
	}
}

// ownLimit is a container's limit of ephemeral storage in bytes, with what its devices add (LSE-13);
// 0 for none (LSE-8). ok is false if the pod has no such container, as with ephemeral containers,
// which have no resources.
func ownLimit(pod *kube.Pod, name string) (bytes uint64, ok bool) {
	for _, list := range [][]engine.Container{pod.Containers, pod.InitContainers} {
		for _, c := range list {
			if c.Name != name {
				continue
			}
			if q := c.Limit(); q != nil {
				return uint64(max(q.Value(), 0)), true
			}
			return 0, true
		}
	}
	return 0, false
}
