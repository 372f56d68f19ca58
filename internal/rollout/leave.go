package rollout

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"golang.org/x/sync/errgroup"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/lib/inpod"
	"github.com/cleave-cri/cleave/internal/lib/wait"
)

// nodeRoot leads to the node's files in a pod with hostPID. They are writable there, whatever the pod has mounted.
const nodeRoot = "/proc/1/root"

// Leave uninstalls the cleave that the chart has installed on this pod's node, and returns nil once that is gone. Until then
// it passes the gateway's requests on to that cleave. On any other node it returns at once, and writes nothing.
func Leave(ctx context.Context, out io.Writer, o Options) error {
	var mounts fsstats.MountTable
	if err := fsstats.NewProber().Mounts(1, func(m fsstats.Mount) { mounts = append(mounts, m) }); err != nil {
		return fmt.Errorf("look for an installed cleave: %w", err)
	}
	onNode := func(path string) string { return nodeRoot + mounts.Resolve(nodeRoot, path) }
	if !hasToLeave(onNode(Dir)) {
		return nil
	}
	if o.Node == "" || o.Namespace == "" {
		return errors.New("the Helm chart has installed cleave on this node: give --node and --namespace to uninstall it")
	}
	o.Spec.Uninstall = true
	p, err := o.pod(ctx, out, onNode(Dir), onNode(systemdSocket))
	if err != nil {
		return err
	}
	l, err := inpod.ListenForGateway(gateway.DefaultSocket)
	if err != nil {
		return err
	}
	relaying, stop := context.WithCancel(ctx)
	var relay errgroup.Group
	relay.Go(func() error { return gateway.Run(relaying, l, gateway.Relay(onNode(gateway.DefaultSocket), o.State)) })
	if err = p.leave(ctx); err != nil {
		p.report(ctx, gateway.Rollout{State: gateway.Blocked, Message: err.Error()})
	}
	stop()
	return errors.Join(err, relay.Wait())
}

// hasVersion says whether the node's folder has the version current or next.
func hasVersion(dir, name string) bool {
	_, err := os.Stat(filepath.Join(dir, name, specFile))
	return err == nil
}

// hasToLeave says that the chart has installed cleave, or was about to, or may hold a lease. An attempt that has ended without
// an install, as on an unfit node, does not count.
func hasToLeave(dir string) bool {
	a, err := readAttempt(dir)
	return hasVersion(dir, current) || hasVersion(dir, next) || err == nil && a.State != "" && !a.Reported
}

// leave returns when the node has no cleave from the chart. The wanted version has to be an uninstall.
func (p pod) leave(ctx context.Context) error {
	a, err := p.takeOver(ctx)
	if err == nil && hasVersion(p.dir, current) {
		a, err = p.reconcile(ctx, false)
	}
	for pause := firstPause; err == nil && hasVersion(p.dir, current); pause = min(2*pause, p.longestPause()) {
		s := a.state()
		if s.Ready() { // not while the proxy is there
			s = gateway.Rollout{State: gateway.Blocked, Message: a.Outcome}
		}
		if p.report(ctx, s); !wait.For(ctx, pause, nil) {
			return ctx.Err()
		}
		a, err = p.retry(ctx, attempt{}, s)
	}
	if err != nil {
		return err
	}
	p.report(ctx, gateway.Rollout{State: gateway.Done, Message: "the node runs without the proxy"})
	return nil
}
