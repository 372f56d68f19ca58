package main

import (
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/view/top"
)

func topCommand() *cobra.Command {
	var noColour bool
	cmd := &cobra.Command{
		Annotations: map[string]string{asItIs: "yes"},
		Use:         "top",
		Short:       "Watch the disks: usage, largest pods, next deletions",
		Long: `Show each filesystem as a bar with its thresholds, the pods and images that use
most and, with reclaim.enabled, what cleave would delete first. It is updated
every second until q or Ctrl-C. In a bar # is used, ~ is reserved for root and .
is available; | is a hard threshold and : a soft one. If the output is not a
terminal, it is printed once, as tables. --no-color or the variable NO_COLOR
turns colours off.` + withoutDaemon,
		Args: cobra.NoArgs,
	}
	l := lookFlags(cmd)
	l.anyMachine = true
	output := outputFlag(cmd)
	cmd.Flags().BoolVar(&noColour, "no-color", false, "no colours")
	cmd.PreRunE = output.check
	cmd.RunE = l.loading(func(cmd *cobra.Command, cfg config.Config) error {
		screen, draws := top.Drawable(cmd.OutOrStdout(), os.Getenv("TERM"))
		l.keepCurrent = draws && *output == "text"
		peer, err := l.reach(cmd, cfg)
		if err != nil {
			return err
		}
		source := top.Source{Peer: peer}
		if l.keepCurrent {
			return top.Terminal{Out: screen, Keys: top.Keys, Colour: !noColour && os.Getenv("NO_COLOR") == ""}.Show(cmd.Context(), source.Fetch)
		}
		view, err := source.Fetch(cmd.Context())
		if err != nil {
			return err
		}
		return output.write(cmd, view, func() error { return view.WriteText(cmd.OutOrStdout(), time.Now()) })
	})
	return cmd
}
