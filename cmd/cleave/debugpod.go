package main

import (
	"context"
	"fmt"
	"os"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/lib/bounded"
	"github.com/cleave-cri/cleave/internal/lib/inpod"
	"github.com/cleave-cri/cleave/internal/lib/kernelcache"
	"github.com/cleave-cri/cleave/internal/view/live"
)

func debugPodCommand() *cobra.Command {
	var port int
	cmd := &cobra.Command{
		Use:   gateway.DebugCommand + " [-- COMMAND]",
		Short: "Answer kubectl cleave from a short-lived pod",
		Long: `The container that "kubectl cleave" starts on a node without the Helm chart. It
changes its root to the node's, which is mounted at ` + gateway.DebugHost + `, and serves the reports
of "cleave view" on loopback to requests with the token that it reads from
standard input. It exits when standard input ends or stays silent. With
COMMAND, which has to be one that only reads, it serves the output of that.`,
	}
	l := lookFlags(cmd, "state-dir")
	l.quiet = true
	cmd.Flags().IntVar(&port, "port", 0, "the port on loopback")
	cmd.Flags().BoolVar(&l.keepCurrent, "keep-current", false, "go on measuring, for the page")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) > 0 {
			if all := gateway.ReadingCommands(); !slices.Contains(all, args[0]) {
				return fmt.Errorf("unknown command %q: choose one of %s", args[0], strings.Join(all, ", "))
			}
			return serveOutput(cmd, port, gateway.NewPruning(), root(), args)
		}
		ctx, token, err := enterNode(cmd, func(string) {})
		if err != nil {
			return err
		}
		cfg, err := l.loadPassingFaults()
		if err != nil {
			return err
		}
		measuring, stop := context.WithCancel(ctx)
		defer stop()
		cmd.SetContext(measuring)
		peer, err := l.reach(cmd, cfg)
		if err != nil {
			return err
		}
		node := live.NewNode(peer, cfg.StateDir)
		node.Brief = &l.brief
		return node.ServeDebugPod(ctx, port, token, stop)
	}
	return cmd
}

// enterNode is [gateway.Attached], after which the process has the node's root.
func enterNode(cmd *cobra.Command, hear func(line string)) (context.Context, string, error) {
	_ = inpod.Join() //nolint:errcheck // the pod has the node's network, and answers without its cgroup namespace too
	var program int64
	if info, err := os.Stat("/proc/self/exe"); err == nil {
		program = info.Size()
	}
	debug.SetMemoryLimit(heapInPod(program))
	bounded.LimitCopies(kernelcache.Bytes) // of containerd's database, which is read before any walk
	ctx, token, err := gateway.Attached(cmd.Context(), cmd.InOrStdin(), hear)
	if err != nil {
		return nil, "", err
	}
	return ctx, token, changeRoot()
}

// heapInPod is what the short-lived pod's memory leaves to Go, beside a program of a size and the kernel's caches. Those
// give way if the heap needs more.
func heapInPod(program int64) int64 {
	const pageTablesAndSockets, least = 8 << 20, 32 << 20
	return max(gateway.DebugMemory-program-kernelcache.Bytes-pageTablesAndSockets, least)
}

// changeRoot gives the process of a pod the node's root.
func changeRoot() error {
	_, err := inpod.Chroot(gateway.DebugHost, false)
	return err
}
