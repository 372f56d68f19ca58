package main

import (
	"context"
	"errors"
	"fmt"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"
	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/daemon/logger"
	"github.com/cleave-cri/cleave/internal/snapshotter"
)

func snapshotterCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "snapshotter",
		Short: "Serve the split snapshotter to containerd",
		Long: `Serve the split snapshotter: image layers on one filesystem, writable layers on
another, as configured in the section snapshotter. containerd needs the settings
of ` + "`cleave containerd-config`" + `.

It always serves reads. It creates layers only while both roots are mounted and
verified, and deletes them only for the containerd that owns them. SIGTERM stops
it; running pods are not affected.`,
		Args: cobra.NoArgs,
	}
	s := settingsFlags(cmd, "runtime-endpoint", "log-level", "log-format")
	cmd.RunE = s.logging(func(cmd *cobra.Command, cfg config.Config, log *zap.Logger) error {
		// A closed reader of the log must not end the process.
		signal.Ignore(syscall.SIGPIPE)
		return snapshotter.Serve(cmd.Context(), cfg, snapshotter.Options{Version: programVersion(), Log: log.Named("snapshotter")})
	})
	cmd.AddCommand(snapshotterInitCommand(), snapshotterStatusCommand(), snapshotterCheckCommand(),
		snapshotterConfirmCommand(), snapshotterUnpinCommand())
	return cmd
}

// offlineCommand is a command that works on the store itself, while the snapshotter does not run.
func offlineCommand(use, short, long string, run func(cmd *cobra.Command, cfg config.Config, log *zap.Logger) error) *cobra.Command {
	cmd := &cobra.Command{Use: use, Short: short, Long: long, Args: cobra.NoArgs}
	s := settingsFlags(cmd, "log-level", "log-format")
	cmd.RunE = s.logging(run)
	return cmd
}

func snapshotterInitCommand() *cobra.Command {
	return offlineCommand("init", "Prepare two empty roots and a database for the split snapshotter",
		`Initialize the configured roots for a new snapshotter: both must exist and be
empty. Run this once. The snapshotter never does it automatically, so that it
can't mistake the folder below an unmounted root for a new root.`,
		func(cmd *cobra.Command, cfg config.Config, log *zap.Logger) error {
			if err := snapshotter.Init(cmd.Context(), cfg, log); err != nil {
				return err
			}
			_, err := fmt.Fprintf(cmd.OutOrStdout(), "%s and %s are initialized. Next, run `cleave install --snapshotter split`, or start `cleave snapshotter` yourself.\n", cfg.Snapshotter.ImageRoot, cfg.Snapshotter.ContainerRoot)
			return err
		})
}

func snapshotterStatusCommand() *cobra.Command {
	return showCommand("status", "Show the snapshots of the running snapshotter and whether it may write and delete",
		func(ctx context.Context, cfg config.Config) (page, error) {
			return snapshotter.FetchStatus(ctx, cfg.Snapshotter.StatusEndpoint.Path())
		}, onlyConfig)
}

// onlyConfig is not the name of any flag, so that only --config is added.
const onlyConfig = "-"

func snapshotterConfirmCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "confirm",
		Short: "Confirm a clean-up that the running snapshotter has stopped",
		Long: `A clean-up that would delete an unusual share of the folders is stopped, because
something else is probably wrong: a database restored from an old copy, or a
disk of another node. ` + "`cleave snapshotter status -o json`" + ` lists the folders.
This command allows the deletion of exactly those.`,
		Args: cobra.NoArgs,
	}
	s := settingsFlags(cmd, onlyConfig)
	cmd.RunE = s.loading(func(cmd *cobra.Command, cfg config.Config) error {
		if err := snapshotter.ConfirmCleanup(cmd.Context(), cfg.Snapshotter.StatusEndpoint.Path()); err != nil {
			return err
		}
		_, err := fmt.Fprintln(cmd.OutOrStdout(), "The clean-up is confirmed: the folders are in the trash and are being deleted.")
		return err
	})
	return cmd
}

func snapshotterCheckCommand() *cobra.Command {
	var repair bool
	var output *output
	cmd := offlineCommand("check", "Compare both roots with the database while the snapshotter is stopped",
		`Compare both roots with the database. Nothing is changed, except with --repair:
it lists folders that no snapshot uses and moves them to the trash. The exit
code is 1 if there are differences. The snapshotter must be stopped.`,
		func(cmd *cobra.Command, cfg config.Config, log *zap.Logger) error {
			show := func(e snapshotter.Examination) error { return e.WriteFound(cmd.OutOrStdout()) }
			if *output != "text" {
				show = func(snapshotter.Examination) error { return nil }
			}
			e, err := snapshotter.Examine(cmd.Context(), cfg, log, repair, show)
			if err != nil {
				return err
			}
			err = output.write(cmd, e, func() error { return e.WriteRepaired(cmd.OutOrStdout()) })
			return errors.Join(err, e.Err())
		})
	output = outputFlag(cmd)
	cmd.Flags().BoolVar(&repair, "repair", false, "move folders that no snapshot uses to the trash")
	cmd.PreRunE = output.check
	return cmd
}

func snapshotterUnpinCommand() *cobra.Command {
	return offlineCommand("unpin", "Let another containerd use the snapshots, after a reinstall",
		`Forget which containerd owns the snapshots; the next one that connects becomes
the owner. It deletes all snapshots that it does not know, so use this only if
containerd was reinstalled. The snapshotter must be stopped.`,
		func(cmd *cobra.Command, cfg config.Config, log *zap.Logger) error {
			if err := snapshotter.Unpin(cmd.Context(), cfg, log); err != nil {
				return err
			}
			_, err := fmt.Fprintln(cmd.OutOrStdout(), "The next containerd that connects becomes the owner of all snapshots, and deletes those that it does not know.")
			return err
		})
}

// logging is loading with the configured log, whose last lines it writes at the end.
func (s *settings) logging(run func(*cobra.Command, config.Config, *zap.Logger) error) runFunc {
	return s.loading(func(cmd *cobra.Command, cfg config.Config) error {
		log, err := logger.New(cfg.Log)
		if err != nil {
			return err
		}
		defer func() { _ = log.Sync() }() //nolint:errcheck // there is no place to report it
		return run(cmd, cfg, log)
	})
}
