package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/fsstats/walk"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/api/ask"
	"github.com/cleave-cri/cleave/internal/api/inspect"
	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/internal/view/top"
)

// withoutDaemon ends the help of the commands that need none.
const withoutDaemon = `

If cleave is not running, the command looks at the node directly. It then needs
root, and changes nothing.`

// errInterrupted ends a command that has printed what it knew at Ctrl-C.
var errInterrupted = errors.New("interrupted before everything was measured")

// looker has a command's questions answered by the running cleave, or else by this process.
type looker struct {
	*settings
	// keepCurrent is for a command that asks again and again.
	keepCurrent bool
	// anyMachine is for one that also answers without Kubernetes.
	anyMachine bool
	// brief is for one that says little about disks with room.
	brief atomic.Bool
	// quiet leaves out the line that says that no cleave is running.
	quiet    bool
	progress top.Progress
	// measures says that this process answers. counted is then what its search for a pod's files has counted.
	measures bool
	counted  walk.Progress
}

// lookFlags adds the flags of such a command, and the further ones that are named.
func lookFlags(cmd *cobra.Command, more ...string) *looker {
	s := settingsFlags(cmd, append(more, "control", "runtime-endpoint")...)
	s.chart = keepingAsChartPod
	return &looker{settings: s}
}

// reach returns who answers.
func (l *looker) reach(cmd *cobra.Command, cfg config.Config) (api.Peer, error) {
	// With nothing but a socket named, the question is for that process: scripts check it so.
	if l.flags.Changed("control") && !l.fixedRuntime() && !l.flags.Changed("config") {
		return l.flagged(cfg, api.Socket(cfg.Control.Endpoint.Path())), nil
	}
	o := inspect.LookOptions{Version: programVersion(), FixedRuntime: l.fixedRuntime(), KeepCurrent: l.keepCurrent, Brief: &l.brief, Notice: cmd.ErrOrStderr(), Progress: l.progress.Show, Searched: &l.counted}
	if o.AnyMachine = l.anyMachine; l.quiet {
		o.Notice = io.Discard
	}
	peer, err := inspect.Reach(cmd.Context(), cfg, o)
	if err != nil {
		return nil, err
	}
	_, l.measures = peer.(api.Routes)
	return l.flagged(cfg, peer), nil
}

// flagged adds the given flags that `cleave prune` has too. Without them a suggested prune could ignore
// images.keep, or act on another runtime.
func (l *looker) flagged(cfg config.Config, peer api.Peer) api.Peer {
	p := ask.FlaggedPeer{Peer: peer, Keep: cfg.Images.Keep}
	if path, named := l.file(); named {
		p.Flags = []string{"--config", shell.Quote(path)}
	}
	for _, name := range []string{"runtime-endpoint", "control"} {
		if l.flags.Changed(name) {
			p.Flags = append(p.Flags, "--"+name, shell.Quote(l.flags.Lookup(name).Value.String()))
		}
	}
	return p
}

// showProgress has the progress drawn if the output is a terminal, and otherwise noted on standard error.
func (l *looker) showProgress(cmd *cobra.Command) {
	l.progress.Notes = cmd.ErrOrStderr()
	_, toTerminal := top.Drawable(os.Stdout, os.Getenv("TERM"))
	if screen, ok := top.Drawable(cmd.ErrOrStderr(), os.Getenv("TERM")); ok && toTerminal {
		l.progress.Screen = screen
	}
}

// print runs a function that asks and writes text, with the progress until then.
func (l *looker) print(cmd *cobra.Command, cfg config.Config, write func(io.Writer, api.Peer) error) error {
	peer, err := l.reach(cmd, cfg)
	if err != nil {
		return err
	}
	l.showProgress(cmd)
	var text strings.Builder
	err = write(&text, peer)
	if _, unwritten := fmt.Fprint(cmd.OutOrStdout(), l.progress.End(text.String())); err == nil {
		err = unwritten
	}
	if cmd.Context().Err() != nil {
		return errInterrupted
	}
	return err
}

// lookFunc asks a peer for a command's page.
type lookFunc func(ctx context.Context, cfg config.Config, peer api.Peer, args []string) (page, error)

// lookCommand makes a command print a page, as text or for programs.
func lookCommand(cmd *cobra.Command, fetch lookFunc, flags ...string) (*looker, *output) {
	l, output := lookFlags(cmd, flags...), outputFlag(cmd)
	cmd.PreRunE = output.check
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		cfg, err := l.loadToLook(cmd)
		if err != nil {
			return err
		}
		return l.print(cmd, cfg, func(w io.Writer, peer api.Peer) error {
			answer, err := fetch(cmd.Context(), cfg, peer, args)
			if err != nil {
				return err
			}
			return output.writeTo(w, answer, func() error { return answer.WriteText(w, time.Now()) })
		})
	}
	return l, output
}

// fixedRuntime says that a flag names the runtime's socket.
func (s *settings) fixedRuntime() bool { return s.flags.Changed("runtime-endpoint") }

// found is the configuration with the sockets and folders of this machine's containerd and kubelet.
func (s *settings) found(ctx context.Context, cfg config.Config) config.Config {
	f, _ := inspect.FindNode(ctx, cfg, s.fixedRuntime()) //nolint:errcheck // the socket decides who may ask, and its error says more
	return f.Config
}
