package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/config"
	nodeinstall "github.com/cleave-cri/cleave/internal/install"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
	"github.com/cleave-cri/cleave/systemd/install"
)

const installText = `Show what the install would move, restart and change on this node. --yes runs the
steps, and ends when a pod has started. If a step fails, everything is undone.
After a power cut, --yes --resume completes the install.

--images and --containers each take an empty folder on another disk, such as its
mount point. The install moves images or writable layers there. That restarts
containerd and the kubelet, and no container. The kubelet watches every disk that
pods write to, also without cleave. An image disk from another node keeps its images.

Leave --mode out unless a guide names it. In mode cri cleave is a proxy. In mode
crio the kubelet takes it for CRI-O, and so watches two disks; a first install with
--images alone chooses that. In mode observe cleave only reports.

It refuses to restart the kubelet while an eviction threshold is met, because
the kubelet would then reject its running pods. "cleave prune" makes room.

On an installed node it changes only what differs. So run it again to repair an
install, for a first move to other disks, for another mode, or after a change of
reclaim.leftovers, reclaim.hostFiles or memory.limit.`

const rareInstallText = `--revert undoes an install that was interrupted. A split snapshotter on which pods
have started meanwhile stays until an uninstall. Only an uninstall takes the disks,
the split snapshotter or --redirect away.

In mode observe, and with --redirect, the kubelet is not changed. With
--redirect containerd moves to another socket, and cleave listens on
containerd's. If containerd's socket can't be changed, as in k3s, the two
sockets exchange their names. --snapshotter split sets up only the split
snapshotter, after "cleave snapshotter init", and moves nothing.

--offline is for images and user data. It writes the files and enables the
units, but starts and checks nothing. Only for a move on a node that has not
joined does it restart a running containerd. When the node starts, a unit checks
that it works, and uninstalls cleave otherwise. With --root all paths are below
that folder.`

func installCommand() *cobra.Command {
	var yes, resume, revert, redirect, offline, firstBoot bool
	var snapshotter, root, images, containers string
	var target ctdconfig.Target
	cmd := &cobra.Command{
		Use:   "install",
		Short: "Put cleave between the kubelet and containerd on this node",
		Example: `  cleave install --images /mnt/second                             # images on a disk that no container can fill
  cleave install --images /mnt/second --containers /mnt/second    # or images and writable layers together`,
		Long:        installText + "\n\n" + rareInstallText,
		Annotations: map[string]string{shortText: installText},
		Args:        cobra.NoArgs,
	}
	s := settingsFlags(cmd, "mode")
	cmd.Flags().BoolVar(&yes, "yes", false, "run the steps instead of only showing them")
	cmd.Flags().BoolVar(&resume, "resume", false, "complete an interrupted run; it needs no flag but --yes")
	cmd.Flags().BoolVar(&revert, "revert", false, "undo an interrupted run")
	cmd.Flags().StringVar(&images, "images", "", "`folder` on another disk for images: their downloads, layers and databases")
	cmd.Flags().StringVar(&containers, "containers", "", "`folder` on another disk for what containers write")
	cmd.Flags().StringVar(&snapshotter, "snapshotter", "", "split: make containerd use the split snapshotter")
	cmd.Flags().BoolVar(&redirect, "redirect", false, "listen on containerd's own socket, so that the kubelet needs no change; k3s and rke2 need this")
	cmd.Flags().StringVar(&target.MainFile, "containerd-config", ctdconfig.DefaultMainFile, "containerd's main configuration `file`")
	cmd.Flags().StringVar(&target.Containerd, "containerd", "containerd", "containerd's `program`, which prints its configuration")
	cmd.Flags().BoolVar(&offline, "offline", false, "write files and enable units only; the node's first boot checks the install")
	cmd.Flags().StringVar(&root, "root", "/", "with --offline: the root `folder` of the node")
	cmd.Flags().BoolVar(&firstBoot, "first-boot", false, "check an offline install, and uninstall it if the node does not work; its unit runs this")
	ignorePressure, verbose := ignorePressureFlag(cmd), verboseFlag(cmd)
	markRareFlags(cmd, "yes", "verbose", "images", "containers", "mode", "redirect", "resume")
	cmd.MarkFlagsMutuallyExclusive("resume", "revert", "first-boot")
	cmd.MarkFlagsMutuallyExclusive("offline", "first-boot")
	cmd.MarkFlagsMutuallyExclusive("snapshotter", "images")
	cmd.MarkFlagsMutuallyExclusive("snapshotter", "containers")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if snapshotter != "" && snapshotter != "split" {
			return fmt.Errorf("--snapshotter %q: the only possible value is split", snapshotter)
		}
		if (resume || revert) && !yes {
			return errors.New("--resume and --revert change the node: add --yes")
		}
		if firstBoot && !yes {
			return errors.New("--first-boot may uninstall cleave: add --yes")
		}
		if cmd.Flags().Changed("images") && images == "" || cmd.Flags().Changed("containers") && containers == "" {
			return errors.New("--images and --containers each need a folder")
		}
		if cmd.Flags().Changed("root") && (!offline || root == "") {
			return errors.New("--root needs a folder, and --offline")
		}
		in, cfg, err := s.installer(cmd, offline, root)
		if err != nil {
			return err
		}
		ignorePressure(in)
		switch {
		case firstBoot:
			return in.FirstBoot(cmd.Context())
		case resume:
			return sayDone(cmd, in.Resume(cmd.Context(), s.path))
		case revert:
			return sayDone(cmd, in.Revert(cmd.Context()))
		}
		_, statErr := os.Stat(s.path)
		plan, err := in.Plan(cmd.Context(), nodeinstall.Options{
			Mode: cfg.Mode, Split: snapshotter != "", Redirect: redirect, ConfigPath: s.path, HasConfig: statErr == nil, Containerd: target,
			Images: images, Containers: containers, ModeIsGiven: cmd.Flags().Changed("mode") || cfg.Mode != config.ModeCRI,
		})
		if err != nil {
			return err
		}
		return showAndRun(cmd, in, plan, in.Run, yes, *verbose)
	}
	return cmd
}

// installer returns the installer of this node, or with offline of the files below root, and the
// wanted configuration.
func (s *settings) installer(cmd *cobra.Command, offline bool, root string) (_ *nodeinstall.Installer, wanted config.Config, err error) {
	var files nodeinstall.Root
	if offline {
		if files, err = nodeinstall.Enter(root); err != nil {
			return nil, wanted, err
		}
	}
	wanted, configured, err := s.loadForInstall()
	if err != nil {
		return nil, wanted, err
	}
	if offline {
		return nodeinstall.NewOffline(configured, cmd.OutOrStdout(), files), wanted, nil
	}
	in, err := nodeinstall.New(configured, cmd.OutOrStdout(), nodeinstall.InstallByHand)
	return in, wanted, err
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
	return wanted, nodeinstall.WithLayout(configured, s.path), err
}

// ignorePressureFlag adds that flag, and returns a function that applies it.
func ignorePressureFlag(cmd *cobra.Command) func(*nodeinstall.Installer) {
	ignore := cmd.Flags().Bool("ignore-pressure", false, "restart the kubelet even if it will reject its running pods, as on a drained node")
	return func(in *nodeinstall.Installer) {
		if *ignore {
			in.IgnorePressure()
		}
	}
}

func verboseFlag(cmd *cobra.Command) *bool {
	return cmd.Flags().BoolP("verbose", "v", false, "show each step, with the diffs of files")
}

// showAndRun prints a plan, and runs it with --yes.
func showAndRun(cmd *cobra.Command, in *nodeinstall.Installer, plan install.Plan, run func(context.Context, install.Plan) error, yes, verbose bool) error {
	ctx, out := cmd.Context(), cmd.OutOrStdout()
	notes, refused := in.CheckSteps(ctx, plan.Steps)
	plan.Notes = append(plan.Notes, notes...)
	var err error
	if verbose {
		err = plan.Write(out)
	} else {
		err = in.Summarize(ctx, out, plan)
	}
	if err := cmp.Or(err, refused); err != nil {
		return sayDone(cmd, err)
	}
	if !yes {
		_, err := fmt.Fprintln(out, "Nothing was changed. Add --yes to run this.")
		return err
	}
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // a step may end the pod or the session that shows the output
	fmt.Fprintln(out, "\nRunning these steps:")
	if err := sayDone(cmd, run(ctx, plan)); err != nil {
		return err
	}
	_, err = fmt.Fprint(out, nodeinstall.Warnings(plan), in.Where(ctx)) // the steps have pushed the warnings off the screen
	return err
}

// sayDone ends the output of a run.
func sayDone(cmd *cobra.Command, err error) error {
	if errors.Is(err, nodeinstall.ErrPressure) && !errors.Is(err, nodeinstall.ErrInUse) {
		return fmt.Errorf("%w. Or drain the node, and add --ignore-pressure.\nNothing was changed", err)
	}
	if err == nil {
		_, err = fmt.Fprintln(cmd.OutOrStdout(), "Done.")
	}
	return err
}
