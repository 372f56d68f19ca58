package reclaiming

import (
	"context"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/internal/diskpressure"
	"github.com/cleave-cri/cleave/internal/kubeletwait"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/wait"
	"github.com/cleave-cri/cleave/kube"
)

// headroom says why the kubelet may not wait for the sake of memory or process IDs; nil if it may.
func (r *Service) headroom() error {
	return kubeletwait.Headroom(node.KubeletOn(r.opt.Node.Settings(), r.opt.Node.State().Layout))
}

func (r *Service) waitEnded(o kubeletwait.Outcome) {
	if r.opt.Note(o.Event()); o.Result == control.Corrected && r.opt.Config.Reclaim.Evict {
		wait.Wake(r.corrected)
	}
}

// publishPressure makes up for the time by which a wait has delayed DiskPressure, until ctx ends. Otherwise an evicted
// Job's next pod would come before the scheduler knows, and lose an attempt by being rejected.
func (r *Service) publishPressure(ctx context.Context, client *kube.Client) {
	for wait.On(ctx, r.corrected) {
		limited, cancel := context.WithTimeout(ctx, engine.LongestRest)
		if err := diskpressure.Publish(limited, client); err != nil && ctx.Err() == nil {
			r.loop.Log.Info("reporting DiskPressure failed, the kubelet does so within seconds", zap.Error(err))
		}
		cancel()
	}
}
