package main

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/checks"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

func allocatableCommand() *cobra.Command {
	var kubeconfig string
	cmd := &cobra.Command{
		Use:   "allocatable",
		Short: "Explain what pods can request of this node, and what the kernel enforces",
		Long: `Compute from the kubelet's settings what pods can request of memory, of
ephemeral storage and of each filesystem, term by term; compare it with what the
node publishes and with the real limit of the pods' cgroup, and report what is
wrong. Nothing is changed. docs/kube.md explains the terms.`,
		Args: cobra.NoArgs,
	}
	s := settingsFlags(cmd, "runtime-endpoint", "listen", "control")
	cmd.Flags().StringVar(&kubeconfig, "kubeconfig", "", "kubeconfig `file` to read the node's published values with; default: the kubelet's")
	output := outputFlag(cmd)
	cmd.PreRunE = output.check
	cmd.RunE = s.loading(func(cmd *cobra.Command, cfg config.Config) error {
		// There is a report even if settings are wrong.
		report, err := checks.Allocatable(cmd.Context(), cfg, kubeconfig)
		if len(report.Resources) == 0 {
			return err
		}
		return errors.Join(output.write(cmd, report, func() error {
			var text strings.Builder
			err := report.WriteText(&text, time.Now())
			fmt.Fprint(cmd.OutOrStdout(), termtext.WithoutRules(text.String()))
			return err
		}), err)
	})
	return cmd
}
