package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/agent/view"
	"github.com/cleave-cri/cleave/docs"
	"github.com/cleave-cri/cleave/explain"
)

func explainCommand() *cobra.Command {
	var pod string
	var rules bool
	cmd := &cobra.Command{
		Use:   "explain [FILE | POD | RULE]",
		Short: "Explain recorded decisions, the next eviction, or a rule",
		Long: `With FILE, explain recorded decisions: which threshold was met, what was
reclaimed, which pod was evicted and why that one. FILE is written by
"cleave simulate --record" or the flight recorder; - is standard input.

With RULE, such as RANK-9, print the rule: what the kubelet or containerd do
about disks, and how that was verified. --rules lists all rules.

Without an argument, the running cleave shows the eviction order of each disk: its
own, or without reclaim the kubelet's. cleave evicts only a pod that has caused a
shortage. With POD, a name or namespace/name, it says where that pod ranks and
why, or why it was evicted. Nothing is changed.`,
		Args: cobra.MaximumNArgs(1),
	}
	s := settingsFlags(cmd, "control", "state-dir")
	cmd.Flags().StringVar(&pod, "pod", "", "show only this pod: `name` or namespace/name")
	cmd.Flags().BoolVar(&rules, "rules", false, "list all rules")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if rules {
			for _, r := range docs.Rules() {
				fmt.Fprintf(cmd.OutOrStdout(), "%s: %s\n", r.Name, r.Text)
			}
			return nil
		}
		var rule *docs.Rule
		if len(args) > 0 {
			info, err := os.Stat(args[0])
			switch {
			case err == nil && info.IsDir() && pod == "" && filepath.IsLocal(args[0]): // a folder with a pod's name
			case err == nil || args[0] == explain.Stdin:
				return orInterrupted(cmd.Context(), func() error { return explain.Explain(cmd.OutOrStdout(), args[0], pod) })
			case pod != "" || !errors.Is(err, fs.ErrNotExist):
				return fmt.Errorf("explain records: %w", err)
			}
			pod = args[0]
			rule = docs.FindRule(pod)
			if pod != strings.ToLower(pod) { // no pod has such a name
				if rule == nil {
					return fmt.Errorf("%q is neither a file nor a rule; `cleave explain --rules` lists the rules", pod)
				}
				fmt.Fprintln(cmd.OutOrStdout(), rule)
				return nil
			}
		}
		cfg, err := s.load()
		if err != nil {
			return err
		}
		err = orInterrupted(cmd.Context(), func() error {
			return view.ExplainPod(cmd.Context(), cmd.OutOrStdout(), cfg.Control.Endpoint.Path(), cfg.StateDir, pod)
		})
		switch {
		case err == nil:
		case rule != nil:
			fmt.Fprintln(cmd.OutOrStdout(), rule)
			return nil
		case len(args) > 0:
			return fmt.Errorf("%q is neither a file nor a rule (`cleave explain --rules` lists them), and as a pod: %w", args[0], err)
		}
		return err
	}
	return cmd
}

func replayCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "replay FILE",
		Short: "Repeat recorded decisions with this version and show differences",
		Long: `Repeat all decisions in a file of records, from their recorded input. The
version that wrote them decides the same again. If this version decides
otherwise, the differences are shown and the exit code is 1. FILE may be - for
standard input.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return orInterrupted(cmd.Context(), func() error { return explain.Replay(cmd.OutOrStdout(), args[0]) })
		},
	}
}
