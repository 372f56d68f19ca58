package main

import (
	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/config"
	nodeinstall "github.com/cleave-cri/cleave/internal/install"
	"github.com/cleave-cri/cleave/systemd"
)

// mountDisksCommand reads no configuration, so that a fault there can't keep containerd from starting.
func mountDisksCommand() *cobra.Command {
	var stateDir string
	var free, detach bool
	cmd := &cobra.Command{
		Use:   systemd.DisksCommand,
		Short: "Mount containerd's folders from other disks; its unit runs this before each start",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if detach {
				return nodeinstall.DetachDisks(cmd.Context(), stateDir)
			}
			if free {
				return nodeinstall.FreeOldDisk(cmd.Context(), stateDir, cmd.OutOrStdout())
			}
			return nodeinstall.MountDisks(cmd.Context(), stateDir, cmd.OutOrStdout())
		},
	}
	cmd.Flags().StringVar(&stateDir, "state-dir", config.Default().StateDir, "cleave's state `folder`")
	cmd.Flags().BoolVar(&free, "free", false, "instead, delete the old copies as the containers that use them end")
	cmd.Flags().BoolVar(&detach, "detach", false, "instead, end the mounts from disks that were unmounted, unless containerd runs")
	return cmd
}
