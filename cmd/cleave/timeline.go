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
	"github.com/cleave-cri/cleave/internal/evict/lastlogs"
	"github.com/cleave-cri/cleave/internal/evict/shadow"
	"github.com/cleave-cri/cleave/internal/flight"
	"github.com/cleave-cri/cleave/internal/report"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/live"
)

func timelineCommand() *cobra.Command {
	var since time.Duration
	var pod, namespace, html string
	var logs bool
	write := func(p report.Page, err error) error {
		if err != nil {
			return err
		}
		return p.WriteFile(html)
	}
	cmd, s := showOf("timeline [FILE]", "Show decisions, deletions and evictions in order", cobra.MaximumNArgs(1),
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
					var p report.Page
					p, shown, err = report.OfRecords(file, from, pod)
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
			socket := api.Socket(cfg.Control.Endpoint.Path())
			past, known := view.ReadPast(ctx, socket, cfg.StateDir)
			if errors.Is(err, fs.ErrNotExist) && !known {
				return nil, fmt.Errorf("there are no records in %s: only a running cleave writes them; `cleave status` shows the node as it is now", cfg.StateDir)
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
				err = write(live.NewNode(socket, cfg.StateDir).Report(ctx, since, &all.Timeline))
			}
			return all, err
		}, "state-dir", "control")
	cmd.Long = `Show cleave's decisions about the disks, deletions and evictions, the oldest
first. They are read from the flight recorder in the state folder, or from FILE,
which "cleave simulate --record" can write too. "cleave explain" gives the
reasons. Without FILE it also shows the pods that the kubelet evicted, and the
starts of cleave, the kubelet and the runtime. In mode observe it also shows what
the kubelet did beside what cleave would have done, and compares the last seven
days. FILE may be - for standard input.`
	cmd.Flags().DurationVar(&since, "since", 0, "show only this last period, such as 2h; 0 for all")
	cmd.Flags().StringVar(&pod, "pod", "", "show only this pod: `name`, namespace/name or UID")
	namespaceFlag(cmd, s, &namespace)
	completeFlag(cmd, "pod", completePods(s, &namespace, cobra.ShellCompDirectiveNoFileComp))
	cmd.Flags().BoolVar(&logs, "logs", false, "show the last log lines of evicted pods instead; needs reclaim.keepLogs; logs may hold secrets")
	htmlFlag(cmd, &html)
	cmd.MarkFlagsMutuallyExclusive("html", "logs")
	return cmd
}
