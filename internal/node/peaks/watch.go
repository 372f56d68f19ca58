package peaks

import (
	"cmp"
	"context"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/kube"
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
	for p, saved := state(), time.Now(); p.AwaitNext(ctx, sampleEvery); {
		p = state()
		s.Add(uses(p.Pods, p.KubePods), time.Now())
		if time.Since(saved) < saveEvery {
			continue
		}
		saved = time.Now()
		if err := s.Save(); err != nil {
			log.Warn("saving the peak usage of workloads failed", zap.Error(err))
		}
	}
}

// uses combines pods' usage with their specifications. Pods that are unknown or not measured are
// left out.
func uses(held []node.PodUsage, view kube.View) (out []Use) {
	for _, pod := range held {
		known, ok := view.Pod(pod.UID, pod.Namespace, pod.Name)
		if !ok || len(known.Pod.Faults) > 0 || pod.Kubelet == nil {
			continue
		}
		spec := node.Pod(known.Pod, false)
		u := Use{Workload: cmp.Or(known.Pod.Owner, "Pod "+known.Pod.String()), Bytes: pod.Kubelet.Bytes, Containers: map[string]uint64{}}
		if requests(&spec) {
			request := spec.Request(engine.EphemeralStorage)
			u.RequestBytes = new(request.Value())
		}
		if limit := spec.Limit(); limit != nil {
			u.LimitBytes = new(limit.Value())
		}
		running := map[string]node.Ledger{}
		for _, c := range pod.Containers {
			if c.Running {
				running[c.Name] = slices.Concat(running[c.Name], c.Layer, c.LogFiles)
			}
		}
		for name, entries := range running {
			if sum := entries.Sum(); sum != nil {
				u.Containers[name] = sum.Bytes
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
