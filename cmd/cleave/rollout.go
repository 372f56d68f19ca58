package main

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/internal/rollout"
)

func rolloutCommand() *cobra.Command {
	var o rollout.Options
	var apply, checkRoom bool
	cmd := &cobra.Command{
		Use:   "rollout [-- INSTALL FLAGS]",
		Short: "Install, upgrade or uninstall cleave on this pod's node, for the Helm chart",
		Long: `A container of the Helm chart. It waits for a lease, then has the node's systemd
install this program, or upgrade to it. The node checks itself, and goes back if
it does not work; that stops the roll-out. A node tries each program and
configuration once. With --state it keeps running, and mends an install that
something has undone.`,
	}
	rolloutFlags(cmd, &o)
	flags := cmd.Flags()
	flags.StringVar(&o.Config, "config", "", "the configuration `file` for the node")
	flags.BoolVar(&o.Spec.Uninstall, "uninstall", false, "take cleave off the node")
	flags.StringVar(&o.State, "state", "", "keep running, and write the node's state to this `file`")
	flags.BoolVar(&apply, "apply", false, "make the prepared change; systemd runs this on the node")
	flags.BoolVar(&checkRoom, "check-room", false, "print whether the node has room for cleave; systemd runs this there")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if checkRoom {
			return rollout.ReportRoom(cmd.Context(), cmd.OutOrStdout(), o.Spec.Uninstall)
		}
		if apply {
			return rollout.Apply(cmd.Context(), cmd.OutOrStdout())
		}
		if o.Node == "" || o.Namespace == "" || o.Config == "" {
			return errors.New("give --node, --namespace and --config; on a node use `cleave install`")
		}
		o.Spec.Flags = args
		return rollout.Run(cmd.Context(), cmd.OutOrStdout(), o)
	}
	return cmd
}

// rolloutFlags adds what a pod of the chart needs to change its node.
func rolloutFlags(cmd *cobra.Command, o *rollout.Options) {
	flags := cmd.Flags()
	flags.StringVar(&o.Node, "node", "", "this node's `name`")
	flags.StringVar(&o.Namespace, "namespace", "", "the `namespace` of the leases")
	flags.StringVar(&o.Spec.Attempt, "attempt", "", "any `text`; another one makes the node try again")
	flags.BoolVar(&o.Spec.ReplacePods, "replace-pods", false, "evict or restart the pods that the change has to recreate")
	flags.IntVar(&o.Leases, "leases", 0, "create leases until there are so many")
	flags.StringVar(&o.Pod, "pod", "", "this pod's `name`, for events")
	flags.StringVar(&o.UID, "pod-uid", "", "this pod's `UID`, for events")
}
