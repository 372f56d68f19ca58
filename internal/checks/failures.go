package checks

import (
	"context"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/doctor"
	"github.com/cleave-cri/cleave/internal/assessment/enospc"
	"github.com/cleave-cri/cleave/internal/assessment/enospc/logged"
	"github.com/cleave-cri/cleave/internal/assessment/fix"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/kernellimits"
	"github.com/cleave-cri/cleave/internal/node/kubeletapi"
	"github.com/cleave-cri/cleave/internal/view"
)

// failingPods are those that fail for lack of space. A kubelet without an API server has none that can be known.
func failingPods(ctx context.Context, cfg config.Config, k *kubelet.Settings) ([]enospc.Failure, error) {
	if k == nil || k.Kubeconfig.Value == "" && cfg.Reclaim.Kubeconfig == "" {
		return nil, nil
	}
	client, err := kubeletapi.Connect(cfg.Reclaim.Kubeconfig, k)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	pods, err := client.Pods(ctx)
	return logged.Read(ctx, pods, k.PodLogsDir.Value, k).Failures(pods, time.Now()), err
}

// checkKernelLimits fails for one that is used up, and warns of one that nearly is.
func checkKernelLimits(ctx context.Context) doctor.Result {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	limits := kernellimits.Find(ctx, new(node.State).NameOfProcess)
	switch {
	case len(limits) > 0:
	case ctx.Err() != nil:
		return doctor.Warned("the inotify watches were not counted within "+askTimeout.String(), "check again when the node is less busy")
	default:
		return doctor.Passed("inotify, keys and mounts are within their limits")
	}
	result := doctor.Warned
	var commands []string
	for _, l := range limits {
		if commands = append(commands, fix.Raise(l).Command); l.UsedUp() {
			result = doctor.Failed
		}
	}
	return result(strings.Join(view.LimitLines(limits), "; "), "run `"+strings.Join(commands, "; ")+"`, and keep that in /etc/sysctl.d")
}
