package peaks

import (
	"cmp"
	"context"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/agent/node"
	"github.com/cleave-cri/cleave/agent/node/ephemeral"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/usage"
)

const (
	// sampleEvery is how often pods' usage is checked: as often as the figure of a writing pod can
	// change.
	sampleEvery = time.Second
	// saveEvery is how often peaks are saved, if there are new ones.
	saveEvery = 30 * time.Second
)

// Watch records the peaks of pods' usage until ctx ends.
func (s *Store) Watch(ctx context.Context, state func() *node.State, log *zap.Logger) {
	look, save := time.NewTicker(sampleEvery), time.NewTicker(saveEvery)
	defer look.Stop()
	defer save.Stop()
	var last *node.State
	for {
		select {
		case <-ctx.Done():
			return
		case now := <-look.C:
			if p := state(); p != last {
				last = p
				s.Add(uses(p.Held, p.KubePods), now)
			}
		case <-save.C:
			if err := s.Save(); err != nil {
				log.Warn("saving the peak usage of workloads failed", zap.Error(err))
			}
		}
	}
}

// uses combines pods' usage with their specifications. Pods that are unknown or not measured are
// left out.
func uses(held []ephemeral.PodParts, view kube.View) (out []Use) {
	for _, pod := range held {
		known, ok := view.Pod(pod.UID, pod.Namespace, pod.Name)
		measured := ephemeral.Of(pod)
		if !ok || len(known.Pod.Faults) > 0 || measured.Kubelet == nil {
			continue
		}
		spec := node.Pod(known.Pod, false)
		u := Use{Workload: cmp.Or(known.Pod.Owner, "Pod "+known.Pod.String()), Bytes: measured.Kubelet.Bytes, Containers: map[string]uint64{}}
		if requests(&spec) {
			request := spec.Request(engine.EphemeralStorage)
			u.RequestBytes = new(request.Value())
		}
		if limit := spec.Limit(); limit != nil {
			u.LimitBytes = new(limit.Value())
		}
		for _, c := range pod.Containers {
			for _, part := range []*usage.Usage{c.Layer, c.LogFiles} {
				if part != nil && c.Running {
					u.Containers[c.Name] += part.Bytes
				}
			}
		}
		out = append(out, u)
	}
	return out
}

// requests says whether any container requests ephemeral storage.
func requests(p *engine.Pod) bool {
	return slices.ContainsFunc(slices.Concat(p.Containers, p.InitContainers), func(c engine.Container) bool { return c.Requests.EphemeralStorage != nil })
}
