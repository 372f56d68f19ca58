package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/api/ask"
)

func requestsCommand() *cobra.Command {
	return showCommand("requests", "Show ephemeral storage of this node's workloads: requests, peak usage and recommended requests",
		func(ctx context.Context, cfg config.Config) (page, error) {
			return ask.FetchRequests(ctx, cfg.Control.Endpoint.Path())
		}, "control")
}
