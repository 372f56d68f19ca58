package main

import (
	"sync"

	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/gateway"
)

func debugPruneCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   gateway.PruneCommand + " [-- FLAGS]",
		Short: "Prune for kubectl cleave from a short-lived pod",
		Long: `The container that "kubectl cleave prune" starts. It changes its root to the
node's, runs "cleave prune" once with FLAGS, and serves the output on loopback.
It reads the token and the answer to the plan from standard input, and stops
when that ends or stays silent.`,
	}
	port := cmd.Flags().Int("port", 0, "the port on loopback")
	chart := cmd.Flags().BytesBase64("chart-config", nil, "the configuration of the Helm chart, if the node does not have it")
	cmd.RunE = func(cmd *cobra.Command, flags []string) error {
		pruning := gateway.NewPruning()
		ctx, token, err := enterNode(cmd, pruning.Hear)
		if err != nil {
			return err
		}
		l, err := gateway.ListenInPod(ctx, *port)
		if err != nil {
			return err
		}
		prune := pruneAsking(func(cmd *cobra.Command) bool { return pruning.Ask(cmd.Context()) },
			func(ofNode config.Config) (config.Config, error) { return withChart(*chart, ofNode) })
		prune.SilenceUsage, prune.SilenceErrors = true, true
		prune.SetArgs(append([]string{}, flags...)) // nil would stand for the arguments of the process
		prune.SetOut(pruning)
		var running sync.WaitGroup
		defer running.Wait()
		running.Go(func() { pruning.Run(ctx, prune.ExecuteContext) })
		return gateway.Run(ctx, l, pruning.Handler(token))
	}
	return cmd
}
