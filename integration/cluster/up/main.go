// Command up makes a cluster with kubeadm and holds it until it is interrupted, for trying things by
// hand:
//
//	go run ./integration/cluster/up [flags] FOLDER
//
// It writes scripts into the folder: kubectl; outside, which runs any other program of this machine
// as the cluster's administrator; and one with the name of each node, which runs its arguments
// there, or a shell. The folder's share is /share on all nodes.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/cleave-cri/cleave/lab/cleanup"
)

func main() {
	cleanup.Main()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	err := run(ctx, os.Args[1:], os.Stdout)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "up:", err)
		os.Exit(1)
	}
}
