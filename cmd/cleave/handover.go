package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/api"
)

func handoverCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "handover",
		Short: "Replace the running cleave by a new process without losing a call",
		Long: `The running cleave starts a new process of its program, with the present
configuration, and hands its sockets over. The command returns when the new
process answers. If it fails, the old process continues and the error says why.
systemctl reload cleave does the same.`,
		Args: cobra.NoArgs,
	}
	s := settingsFlags(cmd, "control")
	cmd.RunE = s.loading(func(cmd *cobra.Command, cfg config.Config) error {
		pid, err := api.AskHandover(cmd.Context(), cfg.Control.Endpoint.Path())
		if err != nil {
			return err
		}
		_, err = fmt.Fprintf(cmd.OutOrStdout(), "Process %d is serving; the old one exits when its calls are answered.\n", pid)
		return err
	})
	return cmd
}
