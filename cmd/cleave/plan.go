package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/agent/view"
	"github.com/cleave-cri/cleave/config"
)

func planCommand() *cobra.Command {
	return showCommand("plan", "Show what would be reclaimed now if a threshold were met, and by which rule",
		func(ctx context.Context, cfg config.Config) (page, error) {
			return view.FetchPlan(ctx, cfg.Control.Endpoint.Path())
		}, "control")
}

func gcCommand() *cobra.Command {
	var request view.CollectRequest
	cmd := showCommand("gc", "Delete dead containers and unused images now, by the kubelet's thresholds and ages",
		func(ctx context.Context, cfg config.Config) (page, error) {
			return view.Collect(ctx, cfg.Control.Endpoint.Path(), request)
		}, "control")
	cmd.Flags().BoolVar(&request.DryRun, "dry-run", false, "only show what would be deleted")
	return cmd
}
