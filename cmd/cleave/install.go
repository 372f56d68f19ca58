package main

import (
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	nodeinstall "github.com/cleave-cri/cleave/agent/install"
	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
	"github.com/cleave-cri/cleave/systemd/install"
)

func installCommand() *cobra.Command {
	var yes, resume, revert, redirect bool
	var snapshotter string
	var target ctdconfig.Target
	cmd := &cobra.Command{
		Use:   "install",
		Short: "Put cleave between the kubelet and containerd on this node",
		Long: `Show the steps of the install on this node: diffs of files and actions on units,
in order. --yes runs them, and checks in between that the node works. If a step
fails, everything is undone and all files are restored. After a power cut,
--resume completes the install and --revert undoes it.

In mode observe, and with --redirect, the kubelet is not changed. With
--redirect containerd moves to another socket, and cleave listens on
containerd's. If containerd's socket can't be changed, as in k3s, the two
sockets exchange their names. --snapshotter split also sets up the split
snapshotter, after ` + "`cleave snapshotter init`" + `.`,
		Args: cobra.NoArgs,
	}
	s := settingsFlags(cmd, "mode")
	cmd.Flags().BoolVar(&yes, "yes", false, "run the steps instead of only showing them")
	cmd.Flags().BoolVar(&resume, "resume", false, "complete an interrupted run")
	cmd.Flags().BoolVar(&revert, "revert", false, "undo an interrupted run")
	cmd.Flags().StringVar(&snapshotter, "snapshotter", "", "split: make containerd use the split snapshotter")
	cmd.Flags().BoolVar(&redirect, "redirect", false, "listen on containerd's own socket, so that the kubelet and other clients need no change")
	cmd.Flags().StringVar(&target.MainFile, "containerd-config", ctdconfig.DefaultMainFile, "containerd's main configuration `file`")
	cmd.Flags().StringVar(&target.Containerd, "containerd", "containerd", "containerd's `program`, which prints its configuration")
	cmd.MarkFlagsMutuallyExclusive("resume", "revert")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if snapshotter != "" && snapshotter != "split" {
			return fmt.Errorf("--snapshotter %q: the only possible value is split", snapshotter)
		}
		if (resume || revert) && !yes {
			return errors.New("--resume and --revert change the node: add --yes")
		}
		cfg, configured, err := s.loadForInstall()
		if err != nil {
			return err
		}
		in, err := nodeinstall.New(configured, cmd.OutOrStdout(), nodeinstall.InstallByHand)
		if err != nil {
			return err
		}
		switch {
		case resume:
			return sayDone(cmd, in.Resume(cmd.Context()))
		case revert:
			return sayDone(cmd, in.Revert(cmd.Context()))
		}
		_, statErr := os.Stat(s.path)
		plan, err := in.Plan(cmd.Context(), nodeinstall.Options{
			Mode: cfg.Mode, Split: snapshotter != "", Redirect: redirect, ConfigPath: s.path, HasConfig: statErr == nil, Containerd: target,
		})
		if err != nil {
			return err
		}
		return showAndRun(cmd, in, plan, yes)
	}
	return cmd
}

// loadForInstall returns the configuration with the flags applied, and the one in the file.
func (s *settings) loadForInstall() (wanted, configured config.Config, _ error) {
	wanted, err := s.load()
	if err != nil {
		return config.Config{}, config.Config{}, err
	}
	configured, err = config.Load(s.path)
	if errors.Is(err, config.ErrMissing) {
		configured, err = config.Default(), nil
	}
	return wanted, configured, err
}

// showAndRun prints a plan, and runs it with --yes.
func showAndRun(cmd *cobra.Command, in *nodeinstall.Installer, plan install.Plan, yes bool) error {
	if err := plan.Write(cmd.OutOrStdout()); err != nil {
		return err
	}
	if !yes {
		_, err := fmt.Fprintln(cmd.OutOrStdout(), "Nothing was changed. Add --yes to run this.")
		return err
	}
	fmt.Fprintln(cmd.OutOrStdout(), "\nRunning these steps:")
	return sayDone(cmd, in.Run(cmd.Context(), plan))
}

// sayDone ends the output of a run that had no error.
func sayDone(cmd *cobra.Command, err error) error {
	if err == nil {
		_, err = fmt.Fprintln(cmd.OutOrStdout(), "Done.")
	}
	return err
}
