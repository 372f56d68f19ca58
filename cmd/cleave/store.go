package main

import (
	"context"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/api/ask"
	"github.com/cleave-cri/cleave/internal/garbage/orphans"
	"github.com/cleave-cri/cleave/internal/node/store"
)

func imagesCommand() *cobra.Command {
	var s *settings
	cmd, s := showOf("images", "List images: the space each uses, and how much deleting it would free", cobra.NoArgs,
		func(ctx context.Context, cfg config.Config, _ []string) (page, error) {
			return store.ListImages(ctx, s.found(ctx, cfg))
		}, "runtime-endpoint")
	cmd.Long = `List the runtime's images with their disk usage and the space that deleting just
this image would free. Layers and blobs that another image, a container, a lease
or another namespace needs are not counted as freed. Nothing is changed, and
cleave need not be running.`
	return cmd
}

func orphansCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "orphans", Short: "List leftovers of containerd and of pods, with evidence", Args: cobra.NoArgs}
	l, output := lookFlags(cmd), outputFlag(cmd)
	cmd.PreRunE, l.quiet = output.check, true
	cmd.RunE = l.loading(func(cmd *cobra.Command, cfg config.Config) error {
		list, err := orphans.Read(cmd.Context(), l.found(cmd.Context(), cfg))
		if err != nil {
			return err
		}
		return output.write(cmd, list, func() error {
			if len(list.Orphans) > 0 || os.Geteuid() != 0 {
				return list.WriteText(cmd.OutOrStdout(), time.Now())
			}
			return l.print(cmd, cfg, func(w io.Writer, peer api.Peer) error {
				if s, err := ask.FetchStatus(cmd.Context(), peer); err == nil {
					list.OtherBytes = s.Unowned()
				}
				return list.WriteText(w, time.Now())
			})
		})
	})
	cmd.Long = `List what has no owner: snapshots, blobs, downloads, leases, images that CRI
does not list, log folders and mounts, each with the evidence. Nothing is
deleted, and cleave need not be running. If a part of the store can't be read,
nothing is reported as an orphan.`
	return cmd
}
