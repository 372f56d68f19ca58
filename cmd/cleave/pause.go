package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/daemon/reclaiming"
)

func pauseCommand() *cobra.Command {
	cmd := switchCommand("pause", "Stop cleave's own deletions and evictions on this node until `cleave resume`", true)
	cmd.Long = `Stop all deletions and evictions by cleave. A deletion in progress is completed,
and a pod that is already terminating is not kept. Calls of the kubelet are
served as before, with corrected figures, and containerd's own garbage
collection continues. The pause lasts until ` + "`cleave resume`" + `, also across
restarts, and can be set while cleave is not running. With the chart's proxy=false
it ends with the pod. There, or for many nodes, use a label or an annotation
instead: kubectl annotate node --all cleave-cri.github.io/pause=true; remove
it to resume.

The kubelet still evicts. During a pause no pull is stopped, and the replacements
of evicted pods may start. If kube.admission or kube.taint is set, it still keeps
new pods off a full disk: to end that, set it to false and reload the configuration.`
	return cmd
}

func resumeCommand() *cobra.Command {
	return switchCommand("resume", "Resume deletions and evictions after `cleave pause`", false)
}

func switchCommand(name, short string, pause bool) *cobra.Command {
	cmd, s := showOf(name, short, cobra.NoArgs, func(ctx context.Context, cfg config.Config, _ []string) (page, error) {
		return reclaiming.AskPause(ctx, cfg, pause)
	}, "control")
	s.chart = controllingChartPod
	return cmd
}
