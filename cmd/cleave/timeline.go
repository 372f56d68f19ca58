package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/api/ask"
	"github.com/cleave-cri/cleave/internal/evict/flight"
	"github.com/cleave-cri/cleave/internal/evict/lastlogs"
	"github.com/cleave-cri/cleave/internal/evict/shadow"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/live"
	"github.com/cleave-cri/cleave/internal/view/webpage"
)

func timelineCommand() *cobra.Command {
	var since time.Duration
	var pod, namespace, html string
	var logs bool
	write := func(p webpage.Page, err error) error {
		if err != nil {
			return err
		}
		return p.WriteFile(html)
	}
	var cmd *cobra.Command
	var s *settings
	cmd, s = showOf("timeline [FILE]", "Show shortages, decisions, deletions and evictions in order", cobra.MaximumNArgs(1),
		func(ctx context.Context, cfg config.Config, args []string) (page, error) {
			pod, err := inNamespace(pod, namespace)
			if err != nil {
				return nil, err
			}
			var from time.Time
			if since > 0 {
				from = time.Now().Add(-since)
			}
			if logs {
				return lastlogs.ReadFile(filepath.Join(cfg.StateDir, lastlogs.FileName), from, pod)
			}
			file := filepath.Join(cfg.StateDir, flight.FileName)
			if len(args) > 0 {
				file = args[0]
			}
			var shown explain.Timeline
			err = orInterrupted(ctx, func() (err error) {
				if len(args) > 0 && html != "" {
					var p webpage.Page
					p, shown, err = webpage.OfRecords(file, from, pod)
					return write(p, cmp.Or(err, shown.Unread))
				}
				shown, err = explain.ReadTimeline(file, from, pod)
				return err
			})
			if len(args) > 0 {
				return shown, cmp.Or(err, shown.Unread)
			}
			if errors.Is(err, fs.ErrPermission) {
				return nil, fmt.Errorf("%w: run it as root", err)
			}
			peer, unreached := pastPeer(cmd, s, cfg)
			past, known := ask.ReadPast(ctx, peer, cfg.StateDir)
			if errors.Is(err, fs.ErrNotExist) && !known {
				return nil, errors.Join(fmt.Errorf("there are no records in %s: only a running cleave writes them", cfg.StateDir), unreached)
			}
			if facts, err := ask.FetchEvictions(ctx, peer, cfg.StateDir, view.EvictionsRequest{Since: from}); err == nil {
				past = past.WithEpisodes(facts)
			}
			if errors.Is(err, fs.ErrNotExist) { // without reclaim there are no records
				err = nil
			}
			if err != nil {
				return shown, err
			}
			shown.Note = strings.TrimSpace(shown.Note + "\n" + past.Problem)
			all, err := shadow.Beside(shown.With(past.Events, from, pod), cfg.StateDir, from, pod, time.Now())
			if err == nil && html != "" {
				err = write(live.NewNode(peer, cfg.StateDir).Report(ctx, since, &all.Timeline))
			}
			return all, err
		}, "state-dir", "control")
	cmd.Long = `Show what happened to the disks, the oldest first: each shortage that the kubelet
acted on, and the pods that it evicted or rejected. That needs no running cleave:
it comes from the pods' status and the kubelet's journal, which is read for up to
15 s, or as far back as --since says. "cleave explain POD" gives the reasons.

A running cleave adds its decisions, deletions and evictions, and the starts of
cleave, the kubelet and the runtime. In mode observe it also shows what the
kubelet did beside what cleave would have done, and compares the last seven days.

With FILE, show only the records in that file, from the flight recorder or from
"cleave simulate --record". FILE may be - for standard input.`
	cmd.Flags().DurationVar(&since, "since", 0, "show only this last period, such as 2h; 0 for all")
	cmd.Flags().StringVar(&pod, "pod", "", "show only this pod: `name`, namespace/name or UID")
	namespaceFlag(cmd, s, &namespace)
	completeFlag(cmd, "pod", completePods(s, &namespace, cobra.ShellCompDirectiveNoFileComp))
	cmd.Flags().BoolVar(&logs, "logs", false, "show the last log lines of evicted pods instead; needs reclaim.keepLogs; logs may hold secrets")
	htmlFlag(cmd, &html)
	cmd.MarkFlagsMutuallyExclusive("html", "logs")
	return cmd
}

// pastPeer returns who knows the node's past, or else the control socket and why. A state folder that the user names may be
// another node's, so this node is not read for it.
func pastPeer(cmd *cobra.Command, s *settings, cfg config.Config) (api.Peer, error) {
	socket := api.Socket(cfg.Control.Endpoint.Path())
	if s.flags.Changed("state-dir") || socket.Ping(cmd.Context()) == nil {
		return socket, nil
	}
	peer, err := (&looker{settings: s, quiet: true}).reach(cmd, cfg)
	if err != nil {
		return socket, err
	}
	return peer, nil
}
