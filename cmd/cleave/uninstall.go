package main

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	nodeinstall "github.com/cleave-cri/cleave/internal/install"
	"github.com/cleave-cri/cleave/systemd/install"
)

func uninstallCommand() *cobra.Command {
	var yes, purge, restart, ignoreBudgets, withoutDisk bool
	cmd := &cobra.Command{
		Use:   "uninstall",
		Short: "Remove cleave from this node and restore all files",
		Long: `Show what it takes to undo ` + "`cleave install`" + `. --yes does it: first the kubelet is
connected to the runtime again, then cleave stops, and at the end a pod has to
start. In files that were edited since the install, only the kubelet's endpoint,
mode crio and the roots of a move are restored. It refuses while containerd's own
files have copies of cleave's settings, and names their lines. Like the install,
it does not restart a working kubelet while an eviction threshold is met.

It refuses while a container uses the split snapshotter, and deletes that
snapshotter's image layers through containerd. --restart-pods is for the pods
that a drain leaves, such as static ones. It stops the kubelet and removes the
containers of all pods on that snapshotter, also those of Jobs, if their
disruption budgets allow it. The kubelet then creates them again.

It also refuses while a disk of --images or --containers can't be used, which
may only be late. --without-disk gives that disk up, and needs no running
containerd: all containers are created anew, and the images of that disk are
pulled again. The files on it stay untouched.

The state folder stays. --purge, now or later, also deletes the snapshotter's
database and its files on both roots. It refuses if a snapshot is left, if
another disk is mounted there, or if there are files that the snapshotter did
not create.`,
		Example: `  cleave uninstall                         # show the steps
  cleave uninstall --yes
  cleave uninstall --yes --restart-pods    # on a drained node with the split snapshotter`,
		Args: cobra.NoArgs,
	}
	s := settingsFlags(cmd, onlyConfig)
	cmd.Flags().BoolVar(&yes, "yes", false, "run the steps instead of only showing them")
	cmd.Flags().BoolVar(&purge, "purge", false, "also delete the split snapshotter's files and database")
	cmd.Flags().BoolVar(&restart, "restart-pods", false, "restart the pods that use the split snapshotter")
	cmd.Flags().BoolVar(&ignoreBudgets, "ignore-budgets", false, "with --restart-pods, also those whose disruption budgets refuse")
	cmd.Flags().BoolVar(&withoutDisk, "without-disk", false, "give up a disk that is dead or not mounted, with its images and containers")
	ignorePressure, verbose := ignorePressureFlag(cmd), verboseFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		_, configured, err := s.loadForInstall()
		if err != nil {
			return err
		}
		in, err := nodeinstall.New(configured, cmd.OutOrStdout(), nodeinstall.UninstallByHand)
		if err != nil {
			return err
		}
		ignorePressure(in)
		if withoutDisk {
			in.GiveUpDisks()
		}
		restarted := map[string]nodeinstall.Pod{}
		if restart {
			restarts := &nodeinstall.Restarts{May: func(p nodeinstall.Pod) bool { restarted[p.String()] = p; return true }}
			in.Allow(restarts)
			defer func() { err = errors.Join(err, restarts.StartKubelet(cmd.Context())) }()
		}
		plan, err := in.UninstallPlan(cmd.Context())
		if len(restarted) > 0 {
			plan.Notes = append(plan.Notes, "these pods are restarted: "+strings.Join(slices.Sorted(maps.Keys(restarted)), ", "))
		}
		switch {
		case errors.Is(err, nodeinstall.ErrInUse) && !restart:
			return fmt.Errorf("%w\nNothing was changed. Drain the node (kubectl drain), and add --restart-pods for the pods that are left", err)
		case purge && errors.Is(err, install.ErrNotInstalled):
			// An earlier run has uninstalled it.
			if err := in.Purge(cmd.Context(), !yes); err != nil || yes {
				return err
			}
			_, err := fmt.Fprintln(cmd.OutOrStdout(), "Nothing was changed. Add --yes to run this.")
			return err
		case err != nil:
			return err
		case purge:
			// Before anything is changed, check that the purge is possible.
			note, err := in.PurgeNote()
			if err != nil {
				return err
			}
			plan.Notes = append(plan.Notes, note)
		}
		if len(restarted) > 0 && !ignoreBudgets {
			_, refused := in.CheckSteps(cmd.Context(), plan.Steps) // then no budget is charged
			note, err := in.CheckBudgets(cmd.Context(), slices.Collect(maps.Values(restarted)), yes && refused == nil)
			if err != nil {
				return fmt.Errorf("%w\nNothing was changed. Drain the node (kubectl drain), or add --ignore-budgets", err)
			}
			if note != "" {
				plan.Notes = append(plan.Notes, note)
			}
		}
		if err := showAndRun(cmd, in, plan, in.Uninstall, yes, *verbose); err != nil || !purge || !yes {
			return err
		}
		return in.Purge(cmd.Context(), false)
	}
	return cmd
}
