package main

import (
	"context"
	"runtime/debug"

	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/gateway"
	"github.com/cleave-cri/cleave/internal/inpod"
	"github.com/cleave-cri/cleave/internal/view/live"
)

func debugPodCommand() *cobra.Command {
	var port int
	cmd := &cobra.Command{
		Use:   gateway.DebugCommand,
		Short: "Answer kubectl cleave from a short-lived pod",
		Long: `The container that "kubectl cleave" starts on a node without the Helm chart. It
changes its root to the node's, which is mounted at ` + gateway.DebugHost + `, and serves the reports
of "cleave view" on loopback to requests with the token that it reads from
standard input. It exits when standard input ends or stays silent.`,
		Args: cobra.NoArgs,
	}
	l := lookFlags(cmd, "state-dir")
	l.quiet = true
	cmd.Flags().IntVar(&port, "port", 0, "the port on loopback")
	cmd.Flags().BoolVar(&l.keepCurrent, "keep-current", false, "go on measuring, for the page")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		ctx, token, err := enterNode(cmd, func(string) {})
		if err != nil {
			return err
		}
		cfg, err := l.loadPassingFaults()
		if err != nil {
			return err
		}
		cmd.SetContext(ctx)
		l.brief = !l.keepCurrent
		peer, err := l.reach(cmd, cfg)
		if err != nil {
			return err
		}
		return live.NewNode(peer, cfg.StateDir).ServeDebugPod(ctx, port, token)
	}
	return cmd
}

// enterNode is [gateway.Attached], after which the process has the node's root.
func enterNode(cmd *cobra.Command, hear func(line string)) (context.Context, string, error) {
	_ = inpod.Join() //nolint:errcheck // the pod has the node's network, and answers without its cgroup namespace too
	// The pod has a memory limit, which does not depend on the node's configuration.
	debug.SetMemoryLimit(config.Default().Memory.LimitBytes)
	ctx, token, err := gateway.Attached(cmd.Context(), cmd.InOrStdin(), hear)
	if err != nil {
		return nil, "", err
	}
	return ctx, token, changeRoot()
}

// changeRoot gives the process of a pod the node's root.
func changeRoot() error {
	_, err := inpod.Chroot(gateway.DebugHost, false)
	return err
}
