package main

import (
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/api/inspect"
	"github.com/cleave-cri/cleave/internal/view/du"
)

func duCommand() *cobra.Command {
	var request du.Request
	cmd := &cobra.Command{
		Use:   "du [NAMESPACE/]POD[/CONTAINER] | PATH",
		Short: "Find the largest folders and files of a pod or a folder",
		Long: `List the largest folders and files in the writable layers, volumes and logs of a
pod, or in the writable layer and logs of one container, and the deleted files
that it still has open. POD is a name or UID. A/B is container B of pod A if
there is one, and else pod B in namespace A. The search follows no symlinks and
stays on one filesystem. If the time limit ends it, the output says so, and sizes
are lower bounds. Bytes of names that are not text are shown as \x.

PATH is a folder, and begins with / or a dot. The output then also says whose
the files are, and which must not be deleted. That works on any machine, with
the caller's rights.` + withoutDaemon,
		Example: `  cleave du shop/web             # the largest files of a pod
  cleave du /var/lib --inodes    # the folders with most files, and whose they are`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 || args[0] == "" {
				return usageError("Which pod or folder? `cleave status` lists the largest.")
			}
			return cobra.ExactArgs(1)(cmd, args)
		},
	}
	var l *looker
	l, output := lookCommand(cmd, func(ctx context.Context, _ config.Config, peer api.Peer, args []string) (page, error) {
		names := strings.SplitN(args[0], "/", 3)
		if len(names) == 3 {
			if _, err := inNamespace(args[0], request.Namespace); err != nil {
				return nil, err
			}
			request.Namespace, names = names[0], names[1:]
		}
		request.Pod, request.Container = names[0], strings.Join(names[1:], "")
		if l.measures {
			request = patient(cmd, request)
		}
		return searching(l, request, func(r du.Request) (du.Report, error) { return du.Fetch(ctx, peer, r) })
	})
	ofPod := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if du.IsPath(args[0]) {
			return duOfPath(cmd, l, output, request, args[0])
		}
		return ofPod(cmd, args)
	}
	namespaceFlag(cmd, l.settings, &request.Namespace)
	flags := cmd.Flags()
	flags.IntVar(&request.Most, "top", du.DefaultMost, "how many folders and files to list for each volume, layer and log folder")
	flags.BoolVar(&request.ByInodes, "inodes", false, "sort by inodes instead of bytes")
	flags.DurationVar(&request.Limit, "limit", du.DefaultLimit, "time limit of the search, up to 1h; for a folder, or without a running cleave, the default is 1h")
	flags.IntVar(&request.EntriesPerSecond, "entries-per-second", du.DefaultEntriesPerSecond, "limit for files checked per second; without a running cleave the default is no limit")
	pods := completePods(l.settings, &request.Namespace, cobra.ShellCompDirectiveNoFileComp)
	cmd.ValidArgsFunction = firstOnly(func(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
		if du.IsPath(typed) {
			return nil, cobra.ShellCompDirectiveFilterDirs
		}
		return pods(cmd, args, typed)
	})
	return cmd
}

// patient is the request for a search of this process's own, which keeps no other from searching and so may take long.
func patient(cmd *cobra.Command, r du.Request) du.Request {
	if !cmd.Flags().Changed("limit") {
		r.Limit = du.MaxLimit
	}
	return r
}

// searching shows the progress of a search.
func searching[T any](l *looker, r du.Request, search func(du.Request) (T, error)) (found T, err error) {
	l.progress.While(l.counted.Inodes.Load, func() { r.Counted = &l.counted; found, err = search(r) })
	return found, err
}

func duOfPath(cmd *cobra.Command, s *looker, output *output, request du.Request, folder string) error {
	if request.Namespace != "" {
		return usageError("A folder has no namespace: leave --namespace out.")
	}
	cfg, err := s.load()
	if err != nil {
		if cmd.Flags().Changed("config") || s.fixedRuntime() {
			return err
		}
		cfg = config.Default() // it only serves to name pods
	}
	s.showProgress(cmd)
	tree, err := searching(s, patient(cmd, request), func(r du.Request) (du.Tree, error) {
		return inspect.SearchPath(cmd.Context(), cfg, s.fixedRuntime(), r, folder)
	})
	if s.progress.End(""); err != nil {
		return err
	}
	err = output.write(cmd, tree, func() error { return tree.WriteText(cmd.OutOrStdout(), time.Now()) })
	if cmd.Context().Err() != nil {
		return errInterrupted
	}
	return err
}
