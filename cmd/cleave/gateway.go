package main

import (
	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/internal/api/gateway"
)

func gatewayCommand() *cobra.Command {
	var socket, metrics, reports, state string
	cmd := &cobra.Command{
		Use:   "gateway",
		Short: "Pass the node's metrics and read-only page on to a pod's network, for the Helm chart",
		Long: `The container of the Helm chart. It passes requests on to the socket of
"cleave view": those for metrics from any address, and those for the page and
for "kubectl cleave" from loopback, which a port-forward reaches. Run it only in
a pod with a network of its own.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return gateway.Serve(cmd.Context(), socket, metrics, reports, state)
		},
	}
	cmd.Flags().StringVar(&socket, "socket", gateway.DefaultSocket, "`path` of the page's unix socket")
	cmd.Flags().StringVar(&metrics, "metrics", gateway.MetricsAddress, "`address` for /metrics and /healthz")
	cmd.Flags().StringVar(&reports, "reports", "127.0.0.1:"+gateway.ReportsPort, "`address` for the page and the reports")
	cmd.Flags().StringVar(&state, "state", "", "the `file` of the container rollout, for /readyz and the metrics")
	return cmd
}
