// Command kubectl-cleave is the plugin `kubectl cleave`: the disks of a cluster's nodes, from any
// machine that has kubectl. The logic is in package kubectl.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/go-logr/logr"
	_ "k8s.io/client-go/plugin/pkg/client/auth" // auth-provider, as in kubectl
	"k8s.io/klog/v2"

	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// version is set by the build (-ldflags "-X main.version=..."); empty if it names none.
var version string

func main() {
	klog.SetLogger(logr.Discard()) // client-go logs the end of each stream as an error
	signal.Ignore(syscall.SIGPIPE) // after `| head`, the pod still has to be removed
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	var s session
	cmd := s.root()
	cmd.SetArgs(arguments())
	err := cmd.ExecuteContext(ctx)
	if err != nil && ctx.Err() != nil {
		err = errors.New("interrupted")
	}
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "kubectl cleave:", termtext.Text(s.advice.RepeatIn(termtext.WithoutRPC(err.Error()))))
		os.Exit(1)
	}
}
