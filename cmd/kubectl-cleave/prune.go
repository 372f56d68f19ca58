package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/term"

	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/kubectl"
)

func (s *session) prune() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "prune NODE",
		Short: "Free space on a node: delete unused images, old containers and leftovers",
		Long: `Run "cleave prune" on a node: show what can be deleted and how much that frees.
On a terminal it then asks; elsewhere it deletes only with --yes. It never deletes
what is in use, pinned or in images.keep, volumes, or audit logs.

It starts a short-lived pod, also where the Helm chart is installed and under
DiskPressure. That pod may write to the node only if the command may delete.`,
		Example: `  kubectl cleave prune worker-1
  kubectl cleave prune worker-1 --yes --free 20% --older-than 7d`,
		Args: one("node", "`kubectl cleave` lists them"), ValidArgsFunction: s.complete("nodes"),
	}
	yes := cmd.Flags().BoolP("yes", "y", false, "delete without asking")
	dryRun := cmd.Flags().Bool("dry-run", false, "only show what would be deleted, also on a terminal")
	passed := gateway.PruneFlags()
	cmd.Flags().AddFlagSet(passed)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		var o kubectl.PruneOptions
		passed.VisitAll(func(f *pflag.Flag) {
			if list, ok := f.Value.(pflag.SliceValue); ok {
				for _, value := range list.GetSlice() {
					o.Flags = append(o.Flags, "--"+f.Name+"="+value)
				}
			} else if f.Changed {
				o.Flags = append(o.Flags, "--"+f.Name+"="+f.Value.String())
			}
		})
		switch s.JSON = passed.Lookup("output").Value.String() != "text"; {
		case *dryRun:
		case *yes:
			o.Confirm = func(context.Context) bool { return true }
		case !s.JSON && term.IsTerminal(int(os.Stdin.Fd())) && term.IsTerminal(int(os.Stdout.Fd())):
			o.Confirm = confirmed
		}
		return s.Prune(cmd.Context(), cmd.OutOrStdout(), nodeName(args[0]), o)
	}
	return cmd
}

// confirmed asks the person at the terminal.
func confirmed(ctx context.Context) bool {
	fmt.Fprint(os.Stdout, "\nDelete it? [y/N] ")
	answered := make(chan bool, 1)
	go func() { // ends with the process at the latest
		line, err := bufio.NewReader(os.Stdin).ReadString('\n')
		line = strings.ToLower(strings.TrimSpace(line))
		answered <- err == nil && (line == "y" || line == "yes")
	}()
	select {
	case yes := <-answered:
		return yes
	case <-ctx.Done():
		return false
	}
}
