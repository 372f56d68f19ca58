package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/api/ask"
	"github.com/cleave-cri/cleave/internal/garbage/plan"
)

func planCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "plan",
		Short: "Show what would be deleted if a disk were short, and by which rule",
		Long: `Show which leftovers, images, dead containers and logs cleave would delete if a
threshold were met, in that order, and how much each would free. Nothing is deleted.
It needs containerd and root, but no running cleave.`,
		Args: cobra.NoArgs,
	}
	lookCommand(cmd, func(ctx context.Context, _ config.Config, peer api.Peer, _ []string) (page, error) {
		return ask.FetchPlan(ctx, peer)
	})
	return cmd
}

func gcCommand() *cobra.Command {
	var request plan.CollectRequest
	cmd := showCommand("gc", "Delete dead containers and unused images now, by the kubelet's thresholds and ages",
		func(ctx context.Context, cfg config.Config) (page, error) {
			return ask.Collect(ctx, cfg.Control.Endpoint.Path(), request)
		}, "control")
	cmd.Flags().BoolVar(&request.DryRun, "dry-run", false, "only show what would be deleted")
	return cmd
}
