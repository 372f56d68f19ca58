package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/internal/install"
	"github.com/cleave-cri/cleave/internal/snapshotter"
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
containerd restarts. Both refuse if an image would stop working, and name it.`,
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
		cfg, err := s.load()
		if remove {
			if _, missing := os.Stat(dropIn); err == nil && missing == nil {
				_, err = snapshotter.CheckImagesWithout(cmd.Context(), cfg, target, dropIn, false)
			}
			if err := refuseForImages(cmd, err); err != nil {
				return err
			}
			removed, err := ctdconfig.Remove(dropIn)
			if err != nil {
				return err
			}
			return ctdconfig.PrintRemoved(cmd.OutOrStdout(), dropIn, removed)
		}
		if err != nil {
			return err
		}
		options, err := snapshotter.ContainerdOptions(cfg, dropIn, unpacks)
		if err != nil {
			return err
		}
		if install.Apart(cfg) {
			options.ContainerRoot = cfg.Snapshotter.ContainerRoot
		}
		target.BackupDir = filepath.Join(cfg.StateDir, "containerd-config")
		plan, err := ctdconfig.Examine(cmd.Context(), target, options)
		if err != nil {
			return err
		}
		if err = plan.Err(); err == nil {
			err = refuseForImages(cmd, snapshotter.CheckImages(cmd.Context(), cfg, plan.SandboxImage))
		}
		if !write {
			return errors.Join(plan.Print(cmd.OutOrStdout()), err)
		}
		if err != nil {
			return err
		}
		if plan, err = ctdconfig.Write(cmd.Context(), target, options); err != nil {
			return err
		}
		return plan.PrintWritten(cmd.OutOrStdout())
	}
	return cmd
}

// refuseForImages returns the error of a check of images if it names any. Other errors become a
// note, because containerd need not run while it is configured.
func refuseForImages(cmd *cobra.Command, err error) error {
	if errors.Is(err, snapshotter.ErrImages) {
		return fmt.Errorf("%w\nNothing was changed", err)
	}
	if err != nil {
		fmt.Fprintf(cmd.ErrOrStderr(), "Note: could not check that containerd can unpack its images again: %v.\n", err)
	}
	return nil
}
