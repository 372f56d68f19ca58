package main

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// page is the output of a status command: as JSON, YAML or text.
type page interface {
	WriteText(w io.Writer, now time.Time) error
}

// showCommand is a command that asks a running process and prints the answer. flags are those that
// override the configuration.
func showCommand(use, short string, fetch func(context.Context, config.Config) (page, error), flags ...string) *cobra.Command {
	cmd, _ := showOf(use, short, cobra.NoArgs, func(ctx context.Context, cfg config.Config, _ []string) (page, error) { return fetch(ctx, cfg) }, flags...)
	return cmd
}

// showOf is showCommand for a command with arguments, and also returns its settings.
func showOf(use, short string, args cobra.PositionalArgs, fetch func(context.Context, config.Config, []string) (page, error), flags ...string) (*cobra.Command, *settings) {
	cmd := &cobra.Command{Use: use, Short: short, Args: args}
	s := settingsFlags(cmd, flags...)
	output := outputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := output.check(cmd, args); err != nil {
			return err
		}
		cfg, err := s.load()
		if err != nil {
			return err
		}
		status, err := fetch(cmd.Context(), cfg, args)
		if err != nil {
			return err
		}
		return output.write(cmd, status, func() error { return status.WriteText(cmd.OutOrStdout(), time.Now()) })
	}
	return cmd, s
}

// output is the format of an answer.
type output string

// outputFlag adds --output to a command.
func outputFlag(cmd *cobra.Command) *output {
	o := output("text")
	cmd.Flags().StringVarP((*string)(&o), "output", "o", "text", "text, json or yaml")
	completeFlag(cmd, "output", cobra.FixedCompletions([]string{"text", "json", "yaml"}, cobra.ShellCompDirectiveNoFileComp))
	return &o
}

// check refuses an unknown format; it can be a command's PreRunE.
func (o *output) check(*cobra.Command, []string) error {
	if *o != "text" && *o != "json" && *o != "yaml" {
		return fmt.Errorf("--output %q: choose text, json or yaml", string(*o))
	}
	return nil
}

// write prints a value in a format for programs, or as text.
func (o *output) write(cmd *cobra.Command, value any, text func() error) error {
	return o.writeTo(cmd.OutOrStdout(), value, text)
}

func (o *output) writeTo(w io.Writer, value any, text func() error) error {
	switch *o {
	case "json":
		return termtext.JSON(w, value)
	case "yaml":
		return termtext.YAML(w, value)
	}
	return text()
}
