package reclaimer

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/node/mirrors"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/registry"
)

// The kubelet may be waiting while a reclaim waits for registries, and a node may stay short for days.
const registryWait, answersLast = 2 * time.Second, 15 * time.Minute

// Registries asks the registries of the containerd at conn. The times are those of a [registry.Checker].
func Registries(cfg config.Config, conn *grpc.ClientConn, patience, maxAge time.Duration) reclaim.Registries {
	return &registry.Checker{Patience: patience, MaxAge: maxAge, Access: func(ctx context.Context) ([]string, []string, error) {
		return mirrors.Of(ctx, snapshot.NewStore(conn, cfg.Runtime.Namespace))
	}}
}

func failingPulls(pods kube.View) (f reclaim.FailingPulls) {
	for _, known := range pods.All() {
		f.Unanswered, f.Refused = append(f.Unanswered, known.Pod.FailingPulls...), append(f.Refused, known.Pod.RefusedPulls...)
	}
	return f
}
