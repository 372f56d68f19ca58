package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/lib/inpod"
)

func onNodeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   gateway.OnNodeCommand + " COMMAND",
		Short: "Look at the node from the chart's pod",
		Long: `For "kubectl exec" in the pod of the Helm chart with proxy: false. It changes its
root to the node's, and runs du, images, orphans or doctor there with the chart's
configuration.`,
		Args: cobra.MinimumNArgs(1),
	}
	cmd.Flags().SetInterspersed(false)
	path := cmd.Flags().String("config", chartFile, "configuration `file` in the pod")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !gateway.RunsOnNode(args[0]) {
			return fmt.Errorf("%s runs du, images, orphans and doctor: leave it out for %q", gateway.OnNodeCommand, args[0])
		}
		if err := inpod.Join(); err != nil {
			return err
		}
		container, err := inpod.Chroot(gateway.DebugHost, false)
		if err != nil {
			return err
		}
		inner, own := root(), []string{args[0], "--config=" + container.Path(*path)}
		if sub, _, err := inner.Find(args[:1]); err == nil && sub.Flag("control") != nil {
			own = append(own, "--control="+container.Path(config.Default().Control.Endpoint.Path()))
		}
		inner.SetArgs(append(own, args[1:]...))
		inner.SetOut(cmd.OutOrStdout())
		return inner.ExecuteContext(cmd.Context())
	}
	return cmd
}
