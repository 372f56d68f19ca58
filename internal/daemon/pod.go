package daemon

import (
	"context"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/api/inspect"
	"github.com/cleave-cri/cleave/internal/lib/inpod"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/view/live"
	"github.com/cleave-cri/cleave/proxy/unixsock"
)

const (
	// hostEvery is how often a pod looks for a cleave of the host. One that was there counts as restarting for hostRestart.
	hostEvery, hostRestart = 5 * time.Second, 10 * time.Second
	// viewRetry is the pause while the daemon does not answer yet.
	viewRetry = 500 * time.Millisecond
)

// Pod runs cleave without the proxy, in a process that has left its container for the node's root.
type Pod struct {
	Options Options
	// Container has the state folder and the sockets, at their default paths.
	Container inpod.Container
	// State is the container's file for the gateway.
	State string
}

// Serve runs the daemon and the page until ctx ends. While the host has a cleave of its own, it only shows that one.
func (p Pod) Serve(ctx context.Context, cfg config.Config) error {
	p.Options.NoProxy = true
	cfg.StateDir = p.Container.Path(config.Default().StateDir)
	cfg.Control.Endpoint = config.Endpoint(p.Container.Path(config.Default().Control.Endpoint.Path()))
	for ctx.Err() == nil {
		if err := p.serveUntilChange(ctx, cfg); err != nil {
			p.report(gateway.Failed, err.Error())
			return err
		}
	}
	return nil
}

// serveUntilChange returns when a cleave of the host has come or gone.
func (p Pod) serveUntilChange(ctx context.Context, cfg config.Config) error {
	ctx, end := context.WithCancel(ctx)
	defer end()
	parts, ctx := errgroup.WithContext(ctx)
	shown, theirs := hostDaemon()
	state, message := gateway.Unmanaged, "the node runs a cleave of its own, which this pod only shows"
	if !theirs {
		found, err := inspect.FindNode(ctx, cfg, false)
		if err != nil {
			return err
		}
		shown, state, message = found.Config, gateway.Done, "cleave runs in this pod, without the proxy"
		parts.Go(func() error { return Serve(ctx, found.Config, p.Options) })
	}
	parts.Go(func() error { p.show(ctx, shown, state, message); return nil })
	for same := time.Now(); wait.For(ctx, wait.Beat(hostEvery), nil); {
		if _, runs := hostDaemon(); runs == theirs {
			same = time.Now()
		} else if runs || time.Since(same) > hostRestart {
			end()
		}
	}
	return parts.Wait()
}

// hostDaemon returns the node's configuration, and whether a cleave of any release runs with it.
func hostDaemon() (config.Config, bool) {
	cfg, err := config.Load(config.DefaultPath)
	if err != nil {
		cfg = config.Default()
	}
	alive, _ := unixsock.Alive(cfg.Control.Endpoint.Path()) //nolint:errcheck // in doubt it is alive
	return cfg, alive
}

// show serves the page and the reports of a daemon until ctx ends.
func (p Pod) show(ctx context.Context, cfg config.Config, state gateway.State, message string) {
	daemon := api.Socket(cfg.Control.Endpoint.Path())
	for ; ctx.Err() == nil; wait.For(ctx, viewRetry, nil) {
		err := daemon.Ping(ctx)
		if err == nil {
			p.Options.Log.Info(message)
			p.report(state, message)
			err = live.NewNode(daemon, cfg.StateDir).ServeGateway(ctx, p.Container.Path(gateway.DefaultSocket))
		}
		if err != nil {
			p.report(gateway.Changing, "cleave is starting: "+err.Error())
		}
	}
	p.report(gateway.Changing, "cleave is restarting")
}

func (p Pod) report(state gateway.State, message string) {
	if err := (gateway.Rollout{State: state, Message: message}).Write(p.Container.Path(p.State)); err != nil {
		p.Options.Log.Warn("the pod's readiness is not up to date", zap.Error(err))
	}
}
