package main

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/agent/view"
	"github.com/cleave-cri/cleave/agent/view/du"
	"github.com/cleave-cri/cleave/config"
)

func duCommand() *cobra.Command {
	var request du.Request
	cmd, s := showOf("du POD[/CONTAINER]", "Find the largest folders and files of a pod, including deleted files that are still open", cobra.ExactArgs(1),
		func(ctx context.Context, cfg config.Config, args []string) (page, error) {
			request.Pod, request.Container, _ = strings.Cut(args[0], "/")
			return du.Fetch(ctx, cfg.Control.Endpoint.Path(), request)
		}, "control")
	cmd.Long = `List the largest folders and files in the writable layers, volumes and logs of a
pod, or in the writable layer and logs of one container. POD is a name or UID.
The running cleave does the search, so the command needs root. It follows no
symlinks and stays on one filesystem. If the time limit ends the search, the
output says so, and sizes are lower bounds. Bytes of names that are not text are
shown as \x.`
	flags := cmd.Flags()
	flags.StringVarP(&request.Namespace, "namespace", "n", "", "the pod's namespace; needed if several namespaces have a pod of that name")
	flags.IntVar(&request.Most, "top", du.DefaultMost, "how many folders and files to list for each volume, layer and log folder")
	flags.BoolVar(&request.ByInodes, "inodes", false, "sort by inodes instead of bytes")
	flags.DurationVar(&request.Limit, "limit", du.DefaultLimit, "time limit of the search")
	flags.IntVar(&request.EntriesPerSecond, "entries-per-second", du.DefaultEntriesPerSecond, "limit for files checked per second")
	cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
		cfg, err := s.load()
		if err != nil || len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return view.PodNames(cmd.Context(), cfg.Control.Endpoint.Path()), cobra.ShellCompDirectiveNoFileComp
	}
	return cmd
}
