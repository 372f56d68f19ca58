package main

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/agent/control"
	"github.com/cleave-cri/cleave/agent/view/du"
	"github.com/cleave-cri/cleave/config"
)

func duCommand() *cobra.Command {
	var request du.Request
	cmd := &cobra.Command{
		Use:   "du [NAMESPACE/]POD[/CONTAINER]",
		Short: "Find the largest folders and files of a pod",
		Long: `List the largest folders and files in the writable layers, volumes and logs of a
pod, or in the writable layer and logs of one container, and the deleted files
that it still has open. POD is a name or UID. A/B is container B of pod A if
there is one, and else pod B in namespace A. The search follows no symlinks and
stays on one filesystem. If the time limit ends it, the output says so, and sizes
are lower bounds. Bytes of names that are not text are shown as \x.` + withoutDaemon,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 || args[0] == "" {
				return usageError("Which pod? `cleave status` lists the largest.")
			}
			return cobra.ExactArgs(1)(cmd, args)
		},
	}
	l, _ := lookCommand(cmd, func(ctx context.Context, _ config.Config, peer control.Peer, args []string) (page, error) {
		names := strings.SplitN(args[0], "/", 3)
		if len(names) == 3 {
			if _, err := inNamespace(args[0], request.Namespace); err != nil {
				return nil, err
			}
			request.Namespace, names = names[0], names[1:]
		}
		request.Pod, request.Container = names[0], strings.Join(names[1:], "")
		return du.Fetch(ctx, peer, request)
	})
	namespaceFlag(cmd, l.settings, &request.Namespace)
	flags := cmd.Flags()
	flags.IntVar(&request.Most, "top", du.DefaultMost, "how many folders and files to list for each volume, layer and log folder")
	flags.BoolVar(&request.ByInodes, "inodes", false, "sort by inodes instead of bytes")
	flags.DurationVar(&request.Limit, "limit", du.DefaultLimit, "time limit of the search")
	flags.IntVar(&request.EntriesPerSecond, "entries-per-second", du.DefaultEntriesPerSecond, "limit for files checked per second; without a running cleave the default is no limit")
	cmd.ValidArgsFunction = firstOnly(completePods(l.settings, &request.Namespace, cobra.ShellCompDirectiveNoFileComp))
	return cmd
}
