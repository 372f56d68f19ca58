package inspect

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"sync/atomic"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/fsstats/pace"
	"github.com/cleave-cri/cleave/fsstats/walk"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/api/ask"
	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/crio"
	"github.com/cleave-cri/cleave/internal/lib/inpod"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
)

// ErrNotRoot is the error of a command that would have to look at the node itself.
var ErrNotRoot = errors.New("only root may read the node's disks and ask the runtime: run it again with sudo")

// LookOptions say how a command looks at a node on which cleave is not running.
type LookOptions struct {
	Version string
	// FixedRuntime says that the configured socket is the runtime's, even if it is the default.
	FixedRuntime bool
	// KeepCurrent is for a command that asks again and again. Its questions don't wait for the first measurement.
	KeepCurrent bool
	// AnyMachine is for a command that is of use without Kubernetes, too.
	AnyMachine bool
	// Brief, unless nil, says that the answer names owners only on the disks that the verdict describes.
	Brief *atomic.Bool
	// Notice gets the line that says that the command measures by itself.
	Notice io.Writer
	// Progress, unless nil, is called with what is known while a question waits for the measurement.
	Progress func(view.Status)
	// Searched, unless nil, is updated by the search for a pod's largest files.
	Searched *walk.Progress
}

// FindNode finds this machine's containerd and kubelet, for a command. fixedRuntime is as in [LookOptions].
func FindNode(ctx context.Context, cfg config.Config, fixedRuntime bool) (node.Found, error) {
	f, err := node.Find(ctx, cfg, fixedRuntime, crio.KubeletSockets(cfg))
	switch {
	case err != nil:
		return f, fmt.Errorf("%w: run it on a Kubernetes node, or name another socket than %s with --runtime-endpoint; `cleave simulate` needs no node", err, f.Config.Runtime.Endpoint.Path())
	case os.Geteuid() != 0:
		return f, ErrNotRoot
	}
	return f, nil
}

// Reach returns the running cleave. If none answers, or it has never reached the runtime, it returns routes that answer from
// a node state that this process makes until ctx ends. These only look: they neither change nor write anything.
func Reach(ctx context.Context, cfg config.Config, o LookOptions) (api.Peer, error) {
	socket := api.Socket(cfg.Control.Endpoint.Path())
	why := "No cleave is running here"
	var daemon *view.Status
	switch err := socket.Ping(ctx); {
	case err == nil && o.KeepCurrent: // the runtime may come back meanwhile
		return socket, nil
	case err == nil:
		if daemon = awaitingRuntime(ctx, socket); daemon == nil {
			return socket, nil
		}
		why = "The running cleave has not reached the runtime yet"
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case errors.Is(err, fs.ErrPermission):
		return nil, ErrNotRoot
	case !errors.Is(err, api.ErrNotRunning):
		why = "The cleave on " + string(socket) + " does not answer"
	case FindChartPod().Socket != "":
		why = "cleave runs only in the chart's pod, which `kubectl cleave NODE` asks"
	}
	found, err := FindNode(ctx, cfg, o.FixedRuntime)
	if daemon != nil && (err != nil || found.Config.Runtime.Endpoint.String() != daemon.Runtime.Endpoint) {
		return socket, nil // this command would know no more about that runtime
	}
	named := o.FixedRuntime || cfg.Runtime.Endpoint != config.Default().Runtime.Endpoint
	if errors.Is(err, node.ErrNoNode) && o.AnyMachine && !named && os.Geteuid() == 0 {
		err = nil
	}
	if err != nil {
		return nil, err
	}
	fmt.Fprintf(o.Notice, "%s, so this command measures the node itself. It changes nothing.\n", why)
	pace.LowerPriority()
	l, err := startLocal(ctx, found, o)
	if err != nil {
		return nil, err
	}
	routes := l.routes()
	if l.daemon = daemon; daemon != nil {
		routes["GET "+api.PlanPath] = api.Without(func(ctx context.Context) (any, error) { return ask.FetchPlan(ctx, socket) })
	}
	return routes, nil
}

// A ChartPod is the chart's pod with proxy=false, as a command on its node finds it.
type ChartPod struct {
	// Runs says that its daemon runs.
	Runs bool
	// Socket leads to the daemon's control socket, and Root to the files of its container. Both are empty if the daemon does not listen.
	Socket, Root string
}

// FindChartPod looks for the pod among the node's processes.
func FindChartPod() ChartPod {
	control := config.Default().Control.Endpoint.Path()
	socket, runs := inpod.Find(gateway.DaemonCommand, control)
	return ChartPod{Runs: runs, Socket: socket, Root: strings.TrimSuffix(socket, control)}
}

// awaitingRuntime returns the status of a cleave that was started while the runtime was down, and so knows no pods: it acts
// on its figures, and never takes them from containerd's files. For any other it returns nil.
func awaitingRuntime(ctx context.Context, daemon api.Socket) *view.Status {
	// Unlike a status, this answer does not wait for a runtime that hangs.
	if usage, err := node.FetchUsage(ctx, string(daemon)); err != nil || len(usage.Owners) > 0 {
		return nil
	}
	s, err := ask.FetchStatus(ctx, daemon)
	if err != nil || s.Runtime.Error == "" || s.MeasuredAt != nil {
		return nil
	}
	return &s
}
