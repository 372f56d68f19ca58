package agent

import (
	"context"
	"errors"
	"time"

	"github.com/cleave-cri/cleave/agent/evict"
	"github.com/cleave-cri/cleave/kube"
)

// explainWait is how long `cleave explain` waits for the API server.
const explainWait = 3 * time.Second

// wantPods has the node's pods watched for a while. An evictor always watches them.
func (a *agent) wantPods(ctx context.Context, patience time.Duration) {
	if a.evictor == nil {
		a.pods.Want(ctx, patience)
	}
}

// kubePods are the node's pods as far as they are being watched.
func (a *agent) kubePods() kube.View {
	if a.evictor != nil {
		return a.evictor.KubePods()
	}
	return a.pods.Known()
}

func (a *agent) kubeletRanking() (evict.KubeletRanking, error) {
	s := a.kubeletSettings()
	if s == nil {
		return evict.KubeletRanking{}, errors.New("no kubelet was found")
	}
	return evict.RankAsKubelet(*s, a.observer.State(), a.kubePods(), time.Now())
}

// explain says which pod would be evicted first: by cleave, or without reclaim by the kubelet.
func (a *agent) explain(ctx context.Context, r evict.ExplainRequest) (any, error) {
	if a.evictor != nil {
		return a.evictor.Explain(r)
	}
	a.wantPods(ctx, explainWait)
	ranking, err := a.kubeletRanking()
	if err != nil {
		return nil, err
	}
	return ranking.Explain(r)
}
