package main

import (
	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/view/live"
	"github.com/cleave-cri/cleave/systemd"
)

func viewCommand() *cobra.Command {
	var socket, address string
	cmd := &cobra.Command{
		Use:   "view",
		Short: "Serve a page with the disks, their history and a treemap",
		Long: `Serve one read-only page until Ctrl-C: the disks, their history by owner, a
treemap down to folders, and what would be deleted or evicted next. It listens
on a unix socket that only root may use, and prints the ssh command that
forwards it. With --address it listens on TCP instead, and prints a link with a
token: every user of the node and every pod on its network can reach loopback.` + withoutDaemon,
		Args: cobra.NoArgs,
	}
	l := lookFlags(cmd, "state-dir")
	l.anyMachine = true
	l.keepCurrent = true
	cmd.Flags().StringVar(&socket, "socket", gateway.DefaultSocket, "`path` of the page's unix socket")
	cmd.Flags().StringVar(&address, "address", "", "listen on this `host:port` instead; port 0 takes a free one")
	cmd.MarkFlagsMutuallyExclusive("socket", "address")
	cmd.RunE = l.loading(func(cmd *cobra.Command, cfg config.Config) (err error) {
		var peer api.Peer = api.Socket(cfg.Control.Endpoint.Path())
		// cleave's own unit of this command waits for cleave: it must not go on measuring beside it.
		if !systemd.RunsIn(systemd.View) {
			if peer, err = l.reach(cmd, cfg); err != nil {
				return err
			}
		}
		node := live.NewNode(peer, cfg.StateDir)
		if address != "" {
			return node.ServeTCP(cmd.Context(), cmd.OutOrStdout(), address)
		}
		return node.ServeSocket(cmd.Context(), cmd.OutOrStdout(), socket)
	})
	return cmd
}

// htmlFlag adds --html to a command.
func htmlFlag(cmd *cobra.Command, file *string) {
	cmd.Flags().StringVar(file, "html", "", "also write a page with charts to this `file`, which opens offline")
}
