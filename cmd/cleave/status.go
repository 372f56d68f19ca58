package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/api/ask"
	"github.com/cleave-cri/cleave/internal/api/inspect"
	"github.com/cleave-cri/cleave/internal/install"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/live"
)

func statusCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Say which disk is short, who fills it, and what happens next",
		Long: `Say which disk is short of space or inodes, who uses it, what the kubelet or
cleave will do about it, and which commands show more. If pods can't start
or write for another reason, such as a read-only disk, say that first. Then
list the disks.` + withoutDaemon,
		Example: `  cleave status
  cleave status --all         # also each disk by kind of data
  cleave status --since 6h    # what grew; needs a running cleave`,
		Args: cobra.NoArgs,
	}
	statusFlags(cmd, true)
	return cmd
}

// statusFlags makes a command print the status. withPast adds the flags for the history and the page.
func statusFlags(cmd *cobra.Command, withPast bool) *output {
	var o statusOptions
	var more []string
	if withPast {
		more = append(more, "state-dir")
		cmd.Flags().DurationVar(&o.since, "since", 0, "also show what grew in this last period, such as 6h; a running cleave keeps 7 days")
		htmlFlag(cmd, &o.html)
	}
	l, output := lookCommand(cmd, o.fetch, more...)
	l.anyMachine = true
	cmd.Flags().BoolVarP(&o.all, "all", "a", false, "also show cleave's state, the layout, each disk by kind of data, and the largest pods")
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		if o.since < 0 {
			return fmt.Errorf("--since %s: give a positive period, such as 6h", o.since)
		}
		if o.text = *output == "text"; o.text {
			l.progress.Early = cmd.OutOrStdout()
			l.brief.Store(!o.all && o.html == "")
		}
		return output.check(cmd, args)
	}
	return output
}

type statusOptions struct {
	since time.Duration
	all   bool
	html  string
	// text says that the output is for people.
	text bool
}

func (o *statusOptions) fetch(ctx context.Context, cfg config.Config, peer api.Peer, _ []string) (page, error) {
	ask.MeasureBalances(ctx, peer, view.BalanceRequest{All: o.all || !o.text})
	s, err := ask.Look(ctx, peer)
	if err != nil {
		return nil, err
	}
	s = inspect.WithHidden(ctx, s)
	s.Undone = append(s.Undone, install.Suspended(ctx, cfg)...)
	if now := time.Now(); o.since > 0 {
		s = ask.Since(ctx, peer, s, cfg.StateDir, now.Add(-o.since), now)
	}
	if o.html != "" && ctx.Err() == nil {
		p, err := live.NewNode(peer, cfg.StateDir).Report(ctx, o.since, nil)
		if err == nil {
			err = p.WriteFile(o.html)
		}
		if err != nil {
			return nil, err
		}
	}
	if o.all {
		return s, nil
	}
	return brief{s}, nil
}

// brief is a status whose text ends after the verdict and the disks.
type brief struct{ view.Status }

func (b brief) WriteText(w io.Writer, now time.Time) error { return b.WriteBrief(w, now) }

// verdict makes `cleave` without a command the status. Where there is no node, a user other than root gets the help.
func verdict(cmd *cobra.Command) {
	output := statusFlags(cmd, false)
	status := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		err := status(cmd, args)
		if errors.Is(err, node.ErrNoNode) && *output == "text" {
			defer fmt.Fprintln(cmd.OutOrStdout(), "\nRun as root, `cleave` says which of this machine's disks is full, and why.")
			return cmd.Help()
		}
		if err == nil && *output == "text" {
			fmt.Fprintln(cmd.OutOrStdout(), "\n`cleave --help` lists the main commands.")
		}
		return err
	}
}
