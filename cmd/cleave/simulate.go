package main

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/lab/scenario"
	"github.com/cleave-cri/cleave/simulate"
)

func simulateCommand() *cobra.Command {
	var o simulate.Options
	var recordTo string
	cmd := &cobra.Command{
		Use:   "simulate [FILE | EXAMPLE]",
		Short: "Play a scenario in virtual time and show which pods would be evicted",
		Long: `Play a scenario in virtual time: which disks fill up, what is deleted, which
pods are evicted, and which had no space for how long. This machine is neither
read nor changed. The exit code is 1 if the outcome differs from the scenario's
expectations.

Without an argument, list the built-in examples. A file wins over an example of
the same name.`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: completeExamples(scenario.SimulatorExamples),
	}
	cmd.Flags().StringVar(&o.Profile, "profile", "cleave", "who decides: kubelet, or cleave with the kubelet as last resort")
	cmd.Flags().BoolVar(&o.Compare, "compare", false, "play both profiles and show the difference")
	cmd.Flags().BoolVar(&o.JSON, "json", false, "print all events as JSON, like --output json")
	cmd.Flags().StringVar(&recordTo, "record", "", "record the decisions to this new `file`, for explain and replay")
	htmlFlag(cmd, &o.HTML)
	format := outputFlag(cmd)
	cmd.PreRunE = format.check
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if o.JSON {
			*format = "json"
		}
		if len(args) == 0 {
			return listExamples(cmd, scenario.SimulatorExamples, format)
		}
		o.JSON, o.YAML = *format == "json", *format == "yaml"
		if recordTo == "" {
			return orInterrupted(cmd.Context(), func() error { return simulate.Run(cmd.OutOrStdout(), args[0], o) })
		}
		file, err := os.OpenFile(recordTo, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
		if err != nil {
			return fmt.Errorf("write records: %w", err)
		}
		buffered := bufio.NewWriter(file)
		o.Record = buffered
		err = orInterrupted(cmd.Context(), func() error {
			return errors.Join(simulate.Run(cmd.OutOrStdout(), args[0], o), buffered.Flush())
		})
		err = errors.Join(err, file.Close())
		if err != nil && !errors.Is(err, simulate.ErrUnexpected) {
			err = errors.Join(err, os.Remove(recordTo)) // it is incomplete
		}
		return err
	}
	return cmd
}

// listExamples is what a command that plays scenarios does without one. A flag for playing shows
// that the scenario was forgotten.
func listExamples(cmd *cobra.Command, examples scenario.Examples, format *output) (err error) {
	cmd.Flags().Visit(func(f *pflag.Flag) {
		if f.Name != "output" && f.Name != "json" {
			err = fmt.Errorf("--%s needs a scenario: give a file, or an example that `%s` lists", f.Name, examples.Command())
		}
	})
	if err != nil {
		return err
	}
	list, err := examples.List()
	if err != nil {
		return err
	}
	return format.write(cmd, list, func() error {
		out := termtext.NewWriter(cmd.OutOrStdout())
		table, flush := out.Table()
		table.Printf("EXAMPLE\tWHAT HAPPENS\n")
		for _, e := range list {
			table.Printf("%s\t%s\n", e.Name, e.Title)
		}
		flush()
		out.Printf("\nPlay one with `%s EXAMPLE`, or give a scenario file of your own.\n", examples.Command())
		return out.Err()
	})
}

// completeExamples completes the name of an example; the shell offers files if none matches.
func completeExamples(examples scenario.Examples) cobra.CompletionFunc {
	return func(_ *cobra.Command, args []string, typed string) (names []cobra.Completion, _ cobra.ShellCompDirective) {
		list, err := examples.List()
		if err != nil || len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		for _, e := range list {
			if strings.HasPrefix(e.Name, typed) {
				names = append(names, cobra.CompletionWithDesc(e.Name, e.Title))
			}
		}
		return names, cobra.ShellCompDirectiveDefault
	}
}
