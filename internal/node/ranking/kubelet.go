package ranking

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/cluster"
	"github.com/cleave-cri/cleave/kube"
)

// Kubelet is the order in which the kubelet would evict pods from each filesystem.
type Kubelet struct {
	Records []record.Record
	// Left are the pods that are not ranked, and why.
	Left []node.Unranked
}

// AsKubelet ranks pods by the kubelet's rules, for the layout and the usage that it sees. Its own figures are up to a minute
// older (KSS-24). imagesUnwatched says that it is told of the disk of writable layers in place of that of images.
func AsKubelet(state *node.State, pods kube.View, imagesUnwatched bool, now time.Time) (k Kubelet, _ error) {
	s := state.Kubelet.Settings
	if s == nil {
		return k, errors.New("no kubelet was found, so no pod is evicted: `cleave status` and `cleave du` work without one")
	}
	if err := listed(pods, now); err != nil {
		return k, err
	}
	in := engine.Input{Now: now, Layout: node.Detected(state.Layout), Summary: &engine.Summary{}}
	if in.Layout == nil {
		return k, errors.New("the filesystem layout is unknown")
	}
	if state.Outdated(now) {
		return k, errors.New("the usage of pods is not measured")
	}
	stats := func(role fsstats.Role) *engine.FSStats {
		place, _ := state.Layout.Get(role)
		return node.Filesystem(place.Filesystem)
	}
	in.Summary.NodeFS, in.Summary.ImageFS = stats(fsstats.NodeFS), stats(fsstats.ImageFS)
	switch {
	case imagesUnwatched:
		in.Summary.ImageFS, in.Layout = stats(fsstats.ContainerFS), &engine.Detected{ImageApart: in.Layout.ContainerOffNode}
	case s.SeesContainerFS():
		in.Summary.ContainerFS = stats(fsstats.ContainerFS)
	default:
		in.Layout = &engine.Detected{ImageApart: in.Layout.ImageApart}
	}
	for _, pod := range state.Pods {
		in.Summary.Pods = append(in.Summary.Pods, node.PodStats(pod))
	}
	in.Pods, k.Left = node.Pods(pods, now, cluster.PodsMaxAge)
	thresholds, err := node.Thresholds(*s, in.Layout.Layout())
	if err != nil {
		return k, err
	}
	c := engine.Config{Thresholds: thresholds}
	for _, d := range c.IfShort(engine.State{Layout: in.Layout}, in) {
		k.Records = append(k.Records, record.Record{Config: c, Input: in, Decision: d})
	}
	if len(k.Records) == 0 {
		return k, errors.New("the kubelet has no threshold for any disk")
	}
	return k, nil
}

// listed returns an error unless the API server has listed the pods lately.
func listed(pods kube.View, now time.Time) error {
	why := "no answer"
	for _, s := range pods.Sources {
		if s.Name != kube.SourceAPIServer {
			continue
		}
		if s.AsOf != nil && now.Sub(*s.AsOf) <= cluster.PodsMaxAge {
			return nil
		}
		why = cmp.Or(s.Problem, why)
	}
	return fmt.Errorf("requests and priorities of pods are unknown: the API server has not listed them (%s); `cleave status` and `cleave du` work without it", why)
}
