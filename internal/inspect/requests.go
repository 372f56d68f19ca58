package inspect

import (
	"context"

	"github.com/cleave-cri/cleave/internal/sizing"
	"github.com/cleave-cri/cleave/internal/view"
)

// requests answers [api.RequestsPath].
func (in *Inspector) requests(ctx context.Context) (any, error) {
	in.node.WantPods(ctx, explainWait)
	store, err := in.Peaks.Current(ctx)
	if err != nil {
		return nil, err
	}
	out, usage := view.Requests{}, store.Usage()
	for _, w := range store.List() {
		out = append(out, view.Request{Workload: w, Suggestion: w.Suggest(), Growing: usage[w.Name].Growing})
	}
	return out, nil
}

// peakUsage answers [api.PeaksPath]. It starts no watch of pods: all nodes are asked at once, by a client that has the specs.
func (in *Inspector) peakUsage(ctx context.Context) (any, error) {
	store, err := in.Peaks.Current(ctx)
	if err != nil {
		return nil, err
	}
	out := sizing.NodeUsage{Workloads: store.Usage()}
	if k := in.node.Settings(); k != nil {
		out.LogBytes = sizing.LogBytes(k.ContainerLogMaxSize.Value, k.ContainerLogMaxFiles.Value)
	}
	return out, nil
}
