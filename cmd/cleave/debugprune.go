package main

import (
	"context"
	"sync"

	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/lib/kernelcache"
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
		prune := pruneAsking(func(cmd *cobra.Command) bool { return pruning.Ask(cmd.Context()) },
			func(ofNode config.Config) (config.Config, error) { return withChart(*chart, ofNode) })
		return serveOutput(cmd, *port, pruning, prune, flags)
	}
	return cmd
}

// serveOutput runs an inner command once with the node's root, and serves its output to the plugin.
func serveOutput(cmd *cobra.Command, port int, output *gateway.Pruning, inner *cobra.Command, args []string) error {
	ctx, token, err := enterNode(cmd, output.Hear)
	if err != nil {
		return err
	}
	l, err := gateway.ListenInPod(ctx, port)
	if err != nil {
		return err
	}
	inner.SilenceUsage, inner.SilenceErrors = true, true
	inner.SetArgs(append([]string{}, args...)) // nil would stand for the arguments of the process
	inner.SetOut(output)
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() {
		output.Run(ctx, func(ctx context.Context) error {
			defer kernelcache.Drop() // the plugin has the pod killed once it hears of the end
			ctx, stop := context.WithCancel(ctx)
			defer stop()
			return inner.ExecuteContext(ctx)
		})
	})
	return gateway.Run(ctx, l, output.Handler(token))
}
