package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/internal/crio"
	"github.com/cleave-cri/cleave/internal/install/disks"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node/kubeletapi"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
	"github.com/cleave-cri/cleave/systemd"
	"github.com/cleave-cri/cleave/systemd/install"
	"github.com/cleave-cri/cleave/systemd/install/endpoint"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

const (
	// idlePause is the pause between two looks at a node that has not joined a cluster yet.
	idlePause = 5 * time.Second
	// proofTimeout bounds the wait for a pod, or for a ready node. At a first boot it includes the
	// starts of containerd and cleave, from a disk that may still be loading.
	proofTimeout = 5 * time.Minute
)

// Prove checks that the node works with the installed cleave: a pod starts through it, the kubelet
// keeps running, and the API server calls the node ready.
func (i *Installer) Prove(ctx context.Context) error {
	r, err := i.record()
	if err != nil {
		return err
	}
	if err := i.provePod(ctx); err != nil {
		return err
	}
	if err := i.proveKubelet(ctx, r); err != nil {
		return err
	}
	return i.Check(ctx, "the node is ready", i.nodeReady)
}

// FirstBoot checks an offline install, as soon as the node's services start, and uninstalls it if
// the node does not work. It does not wait for a ready node, which needs a network plugin.
func (i *Installer) FirstBoot(ctx context.Context) error {
	if errors.Is(i.installer().Ready(), transaction.ErrUnfinished) {
		_, err := i.forced().Resume(ctx)
		if _, gone := i.record(); err != nil && !errors.Is(err, ErrInUse) || gone != nil {
			return errors.Join(errors.New("the last boot ended while cleave was being uninstalled"), err)
		}
	}
	r, err := i.record()
	if err != nil {
		return err
	}
	runtimes, service := endpoint.OwnContainerd("/"), r.Note["kubelet"]
	if runtimes == nil {
		runtimes = []string{containerdUnit}
	}
	err = i.await(ctx, strings.Join(runtimes, " or ")+" to start", func() bool {
		return slices.ContainsFunc(runtimes, func(unit string) bool { return started(ctx, unit) })
	})
	if err == nil { // a disk that is late is no fault of cleave
		err = i.await(ctx, "the disks to be mounted", func() bool { return !errors.Is(i.node.disks().Attached(), disks.ErrNotMounted) })
	}
	untilJoined := editedAll(r.Steps, systemd.JoinDropIn)
	if err == nil && len(untilJoined) == 0 {
		err = i.provePod(ctx)
	}
	if err == nil && service != "" {
		err = i.await(ctx, service+" to start with a configuration", func() bool { return endpoint.Configured("/") && started(ctx, service) })
	}
	if err == nil && len(untilJoined) > 0 {
		err = i.provePod(ctx)
	}
	if err == nil {
		err = i.proveKubelet(ctx, r)
	}
	if err == nil {
		err = i.proveDisks(ctx)
	}
	switch {
	case ctx.Err() != nil:
		return nil // the node shuts down, and the next boot checks again
	case err != nil:
		return fmt.Errorf("%w\n%w", err, cmp.Or(i.TakeBack(ctx, err), errors.New("cleave was uninstalled")))
	}
	if current, _, err := i.node.disks().Layouts(); err == nil && current != nil {
		if err := i.node.freeOldDisk(ctx, *current); err != nil {
			return err
		}
	}
	for _, dropIn := range untilJoined {
		if err := os.Remove(dropIn); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	fmt.Fprintln(i.out, "The node works with cleave.")
	_, err = systemctl(ctx, install.VerbDisable, systemd.FirstBoot)
	return err
}

// proveDisks checks that the layers are where the install has put them, and that a kubelet in mode crio knows it.
func (i *Installer) proveDisks(ctx context.Context) error {
	if _, wanted, err := i.node.disks().Layouts(); err == nil && wanted == nil && !i.HasSplit() {
		return nil
	}
	return i.Check(ctx, "the layers are on their disks", func(ctx context.Context) error {
		if err := i.node.disks().Attached(); err != nil || !i.HasSplit() {
			return err
		}
		if folder := i.node.imageFolder(ctx); !i.cfg.Snapshotter.HasRoot(folder) {
			return fmt.Errorf("containerd unpacks images to %q, and does not use the split snapshotter", folder)
		}
		if i.cfg.Mode != config.ModeCRIO {
			return nil
		}
		return crio.ToldSplit(i.cfg)
	})
}

// Touched reports whether the node has an install, a whole or an interrupted one.
func (i *Installer) Touched() bool {
	_, err := i.record()
	return !errors.Is(err, install.ErrNotInstalled) || i.installer().Ready() != nil
}

// ErrBusy says that another install or uninstall is running.
var ErrBusy = transaction.ErrBusy

// splitInUse reports whether pods use the split snapshotter, or may at any moment because containerd has its drop-in.
func (i *Installer) splitInUse(ctx context.Context) bool {
	if target, err := i.node.containerd(ctx, ctdconfig.Target{}); err == nil {
		if _, err := os.Stat(ctdconfig.DropInBeside(target.MainFile)); err == nil {
			return true
		}
	}
	pods, _, _ := i.Pods(ctx) //nolint:errcheck // then none runs
	return slices.ContainsFunc(pods, func(p Pod) bool { return p.OnSplit })
}

// Recover undoes an interrupted run, and says whether that has restored an install. It completes an install instead if its
// split snapshotter is in use.
func (i *Installer) Recover(ctx context.Context) (uninstalling bool, err error) {
	installing := i.installer().Installing()
	complete := installing && i.splitInUse(ctx)
	if err := i.checkRemaining(ctx, !complete); err != nil {
		return false, err
	}
	if complete {
		_, err := i.forced().Redo(ctx)
		return false, err
	}
	found, err := i.forced().Revert(ctx)
	if installing && err == nil && !i.Touched() { // the boot has started what was only enabled
		_, _ = systemctl(ctx, install.VerbStop, systemd.Socket, systemd.Service, systemd.SnapshotterSocket, systemd.SnapshotterService) //nolint:errcheck // some may not exist
	}
	return found && !installing && i.Touched(), err
}

// TakeBack uninstalls cleave from a node that does not work, and so checks nothing on the way. If
// that fails, or meets [ErrPressure], it starts the pass-through.
func (i *Installer) TakeBack(ctx context.Context, why error) error {
	fmt.Fprintf(i.out, "Uninstalling cleave: %v\n", why)
	if err := i.checkRemaining(ctx, true); err != nil {
		return err
	}
	if _, err := i.forced().Revert(ctx); err != nil && !errors.Is(err, ErrInUse) || !i.Touched() {
		return err // an interrupted run
	}
	p, _, err := i.undo()
	if err == nil && i.HasSplit() {
		if err = i.node.unused(ctx, []string{i.cfg.Runtime.Endpoint.Path()}); err != nil {
			err = fmt.Errorf("%w\nDrain the node (kubectl drain), and try again", err)
		}
	}
	if err == nil {
		_, err = i.CheckSteps(ctx, p.Steps)
	}
	if err == nil {
		err = errors.Join(i.forced().Run(ctx, p), endDiversion(ctx))
	}
	if err == nil || i.Partial() && edited(p.Steps, ctdconfig.DefaultRedirect) == "" { // then the kubelet does not use cleave
		return err
	}
	if bypass := i.Bypass(ctx, false); bypass != nil {
		return fmt.Errorf("the uninstall failed: %w; so did the pass-through: %w", err, bypass)
	}
	return fmt.Errorf("calls now pass through unchanged, because the uninstall failed: %w", err)
}

func (i *Installer) record() (transaction.Record, error) {
	r, err := i.installer().Installed()
	if err != nil {
		return transaction.Record{}, err
	}
	if r == nil {
		return transaction.Record{}, install.ErrNotInstalled
	}
	return *r, nil
}

// forced is an installer whose steps don't depend on a working node.
func (i *Installer) forced() install.Installer {
	in := i.installer()
	in.Performer = forced{i}
	return in
}

type forced struct{ *Installer }

// Perform skips checks, restarts only what was started, and goes on after errors.
func (f forced) Perform(ctx context.Context, a transaction.Action) (err error) {
	switch {
	case a.Verb == install.VerbCheck, a.Verb == install.VerbRestart && !started(ctx, a.Args[0]):
	case a.Verb == install.VerbRelease, a.Verb == install.VerbDisks:
		err = f.node.Perform(ctx, a)
	case a.Verb == install.VerbRestart:
		// A unit that has failed too often is not started again otherwise.
		_, _ = systemctl(ctx, verbResetFailed, a.Args[0]) //nolint:errcheck // then the restart fails
		fallthrough
	default:
		_, err = systemctl(ctx, append([]string{a.Verb}, a.Args...)...)
	}
	if err != nil {
		fmt.Fprintf(f.out, "going on after an error: %v\n", err)
	}
	return ctx.Err()
}

// started reports whether a unit runs, is starting or has failed.
func started(ctx context.Context, unit string) bool {
	p, err := properties(ctx, unit, "ActiveState")
	return err == nil && p["ActiveState"] != "inactive"
}

// await waits without a limit.
func (i *Installer) await(ctx context.Context, what string, done func() bool) error {
	for said := false; !done(); said = true {
		if !said {
			fmt.Fprintln(i.out, "waiting for", what)
		}
		if !wait.For(ctx, idlePause, nil) {
			return ctx.Err()
		}
	}
	return nil
}

// Check repeats a check for some minutes, until it passes.
func (i *Installer) Check(ctx context.Context, what string, look func(context.Context) error) error {
	fmt.Fprintln(i.out, "check that", what)
	if err := until(ctx, proofTimeout, look); err != nil {
		return fmt.Errorf("check that %s: %w", what, err)
	}
	return nil
}

func (i *Installer) provePod(ctx context.Context) error {
	return i.Check(ctx, "a pod starts through cleave", func(ctx context.Context) error {
		// The pass-through would start it, too.
		p, err := properties(ctx, systemd.Service, "ActiveState")
		if p["ActiveState"] == "failed" {
			return fmt.Errorf("%w on %s%s", errGivenUp, systemd.Service, LastWords(ctx, systemd.Service))
		}
		if err != nil || p["ActiveState"] != "active" {
			return errors.Join(err, fmt.Errorf("%s is %s: see `journalctl -u cleave`", systemd.Service, p["ActiveState"]))
		}
		return startPod(ctx, i.cfg.Listen.Endpoint.Path())
	})
}

// proveKubelet repeats the install's own checks of the kubelet.
func (i *Installer) proveKubelet(ctx context.Context, r transaction.Record) error {
	var last []string
	for _, s := range r.Steps {
		for _, a := range s.Do {
			if a.Verb == install.VerbCheck && (a.Args[0] == install.CheckKubelet || a.Args[0] == install.CheckPlace) {
				last = a.Args
			}
		}
	}
	if last == nil {
		return nil
	}
	fmt.Fprintln(i.out, "check that the kubelet works with cleave")
	if err := i.node.check(ctx, last); err != nil {
		return fmt.Errorf("check that the kubelet works with cleave: %w", err)
	}
	return nil
}

// APIServer returns a client with the kubelet's identity; nil if the kubelet has none, or is part of another program.
func (i *Installer) APIServer(ctx context.Context) (*kube.Client, error) {
	s, err := i.Kubelet(ctx)
	if errors.Is(err, kubelet.ErrEmbedded) || err != nil && endpoint.OwnContainerd("/") != nil || err == nil && (s.Kubeconfig.Value == "" || s.Program != "") {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return kubeletapi.APIServer(s.Kubeconfig.Value, s)
}

// Kubelet returns the settings of the running kubelet.
func (i *Installer) Kubelet(ctx context.Context) (kubelet.Settings, error) {
	return kubelet.Reader{}.Find(ctx, kubelet.Choice{Endpoints: []string{i.cfg.Listen.Endpoint.Path()}})
}

// nodeReady accepts a kubelet without [Installer.APIServer].
func (i *Installer) nodeReady(ctx context.Context) error {
	client, err := i.APIServer(ctx)
	if client == nil {
		return err
	}
	n, err := client.NodeObject(ctx)
	if err != nil {
		return err
	}
	for _, c := range n.Status.Conditions {
		if c.Type == corev1.NodeReady && c.Status != corev1.ConditionTrue {
			return fmt.Errorf("the kubelet reports %s: %s", c.Reason, c.Message)
		}
	}
	return nil
}
