package main

import (
	"errors"
	"os"

	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/daemon"
	"github.com/cleave-cri/cleave/internal/daemon/logger"
	"github.com/cleave-cri/cleave/internal/lib/inpod"
	"github.com/cleave-cri/cleave/internal/rollout"
)

func servePodCommand() *cobra.Command {
	var pod daemon.Pod
	var leave rollout.Options
	cmd := &cobra.Command{
		Use:   gateway.DaemonCommand,
		Short: "Run cleave without the proxy, for the Helm chart",
		Long: `The container of the Helm chart with proxy=false. It changes its root to the
node's, which is mounted at ` + gateway.DebugHost + `, and measures, reclaims and evicts as
"cleave serve" does. Its state and its sockets stay in the pod. While the node
runs a cleave of its own, it only shows that one. If the chart has installed
that cleave, it first uninstalls it, as "cleave rollout --uninstall" does.`,
		Args: cobra.NoArgs,
	}
	s := settingsFlags(cmd, "runtime-endpoint")
	cmd.Flags().StringVar(&pod.State, "state", "/state/node.json", "write the node's state to this `file`, for the gateway")
	rolloutFlags(cmd, &leave)
	cmd.RunE = s.loading(func(cmd *cobra.Command, cfg config.Config) (err error) {
		if cfg.Mode == config.ModeCRIO || cfg.Snapshotter.Enabled() {
			return errors.New("mode crio and the split snapshotter need the proxy: take them out of the chart's values, or set proxy=true")
		}
		// Still in the pod's network, from where the API server's service can be reached.
		leave.Config, leave.State = s.path, pod.State
		if err := rollout.Leave(cmd.Context(), cmd.OutOrStdout(), leave); err != nil {
			return err
		}
		if err := inpod.Join(); err != nil {
			return err
		}
		if pod.Options.Log, err = logger.New(cfg.Log); err != nil {
			return err
		}
		if pod.Container, err = inpod.Chroot(gateway.DebugHost, !cfg.Reclaim.Enabled || cfg.Mode == config.ModeObserve); err != nil {
			return err
		}
		// The program that makes the kubelet's credentials may write to both.
		own := pod.Container.Path(config.Default().StateDir)
		if err := errors.Join(os.Setenv("HOME", own), os.Setenv("TMPDIR", own)); err != nil {
			return err
		}
		pod.Options.Version = programVersion()
		return pod.Serve(cmd.Context(), cfg)
	})
	return cmd
}
