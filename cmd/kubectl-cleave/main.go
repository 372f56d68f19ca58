// Command kubectl-cleave is the plugin `kubectl cleave`: the disks of a cluster's nodes, from any
// machine that has kubectl. The logic is in package kubectl.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"

	"github.com/cleave-cri/cleave/agent/page"
)

// version is set by the build (-ldflags "-X main.version=...").
var version = "unknown"

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := root().ExecuteContext(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "kubectl cleave:", page.Text(err.Error()))
		os.Exit(1)
	}
}
