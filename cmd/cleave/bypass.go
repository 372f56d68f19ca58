package main

import (
	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/internal/install"
)

func bypassCommand() *cobra.Command {
	var off bool
	var inPlaceOf, divertTo string
	cmd := &cobra.Command{
		Use:   "bypass",
		Short: "If you suspect cleave: pass all calls to containerd unchanged, until --off",
		Long: `Replace cleave.service by cleave-passthrough.service, which forwards all calls
to the runtime unchanged: without configuration, corrections and measuring.
systemd does the same when cleave can't be started. Calls in flight have 10
seconds to end; then the kubelet reconnects. --off starts cleave again.

In mode crio the kubelet would evict nothing without cleave's answers. So it is
restarted with containerd's own socket, and with cleave's afterwards. On a disk
that is short the bypass begins at once, but that restart is put off, and no pod
is evicted until you have made room.`,
		Args: cobra.NoArgs,
	}
	s := settingsFlags(cmd, onlyConfig)
	cmd.Flags().BoolVar(&off, "off", false, "stop the pass-through and start cleave again")
	cmd.Flags().StringVar(&inPlaceOf, "in-place-of", "", "only give the runtime's `socket` its name back; cleave.socket does this when it stops")
	cmd.Flags().StringVar(&divertTo, "divert-kubelet", "", "only give the kubelet the runtime's `socket` during a bypass, and cleave's afterwards; a unit runs this")
	markRareFlags(cmd, "off")
	cmd.MarkFlagsMutuallyExclusive("off", "in-place-of", "divert-kubelet")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		cfg, err := s.loadPassingFaults()
		if err != nil {
			return err
		}
		if inPlaceOf != "" {
			return install.GiveBack(cfg, inPlaceOf)
		}
		in, err := install.New(cfg, cmd.OutOrStdout(), install.BypassByHand)
		if err != nil {
			return err
		}
		if divertTo != "" {
			return in.DivertKubelet(cmd.Context(), divertTo)
		}
		return in.Bypass(cmd.Context(), off)
	}
	return cmd
}
