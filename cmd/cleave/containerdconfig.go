package main

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/agent/snapshotter"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
)

func containerdConfigCommand() *cobra.Command {
	var write, remove bool
	var target ctdconfig.Target
	var dropIn string
	var unpacks int
	cmd := &cobra.Command{
		Use:   "containerd-config",
		Short: "Print or install the containerd configuration for the split snapshotter",
		Long: `Print the containerd configuration that the split snapshotter needs, and any
conflicts with the present one. --write installs it as a drop-in, if it changes
just these values of containerd's configuration. A second run changes nothing.
--remove deletes the drop-in, unless it was edited. Both take effect when
containerd restarts.`,
		Args: cobra.NoArgs,
	}
	s := settingsFlags(cmd, "state-dir")
	cmd.Flags().BoolVar(&write, "write", false, "install the drop-in; a file that it replaces is kept in the state folder")
	cmd.Flags().BoolVar(&remove, "remove", false, "remove the drop-in")
	cmd.Flags().StringVar(&target.MainFile, "containerd-config", ctdconfig.DefaultMainFile, "containerd's main configuration `file`")
	cmd.Flags().StringVar(&target.Containerd, "containerd", "containerd", "containerd's `program`, which prints its configuration")
	cmd.Flags().StringVar(&dropIn, "drop-in", "", "the drop-in `file`; default: conf.d/99-cleave-snapshotter.toml beside the main file")
	cmd.Flags().IntVar(&unpacks, "max-concurrent-unpacks", 0, "how many layers of an image containerd unpacks in parallel; 0 keeps the configured number")
	cmd.MarkFlagsMutuallyExclusive("write", "remove")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if dropIn == "" {
			dropIn = ctdconfig.DropInBeside(target.MainFile)
		}
		if remove {
			removed, err := ctdconfig.Remove(dropIn)
			if err != nil {
				return err
			}
			return ctdconfig.PrintRemoved(cmd.OutOrStdout(), dropIn, removed)
		}
		cfg, err := s.load()
		if err != nil {
			return err
		}
		options, err := snapshotter.ContainerdOptions(cfg, dropIn, unpacks)
		if err != nil {
			return err
		}
		target.BackupDir = filepath.Join(cfg.StateDir, "containerd-config")
		if write {
			plan, err := ctdconfig.Examine(cmd.Context(), target, options)
			if err == nil {
				err = plan.Err()
			}
			if err != nil {
				return err
			}
			err = snapshotter.CheckSandboxImage(cmd.Context(), cfg, plan.SandboxImage)
			switch {
			case errors.Is(err, snapshotter.ErrSandboxImage):
				return err
			case err != nil:
				fmt.Fprintf(cmd.ErrOrStderr(), "Note: could not check whether containerd can unpack %s for the split snapshotter: %v.\n", plan.SandboxImage, err)
			}
			plan, err = ctdconfig.Write(cmd.Context(), target, options)
			if err != nil {
				return err
			}
			return plan.PrintWritten(cmd.OutOrStdout())
		}
		plan, err := ctdconfig.Examine(cmd.Context(), target, options)
		if err != nil {
			return err
		}
		return errors.Join(plan.Print(cmd.OutOrStdout()), plan.Err())
	}
	return cmd
}
