package rollout

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/coreos/go-systemd/v22/dbus"
	"k8s.io/client-go/rest"

	"github.com/cleave-cri/cleave/agent/wait"
	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/kube/lease"
	"github.com/cleave-cri/cleave/systemd"
)

const (
	// unit is the transient unit that changes the node.
	unit = "cleave-rollout.service"
	// lookEvery is how often the pod looks whether the change has ended.
	lookEvery = 2 * time.Second
)

// Options are the arguments of the init container.
type Options struct {
	// Node is this node's name, Namespace that of the leases.
	Node, Namespace string
	// Config is the path of the configuration for the node.
	Config string
	Wish   Wish
}

// Run brings the node to the wanted version, unless that was tried before. The error is that of the
// attempt, also of an earlier one.
func Run(ctx context.Context, out io.Writer, o Options) error {
	if _, err := config.Load(o.Config); err != nil {
		return fmt.Errorf("the chart's values make an invalid configuration, and the node is unchanged: %w", err)
	}
	configuration, err := os.ReadFile(o.Config)
	if err != nil {
		return err
	}
	program, err := os.ReadFile("/proc/self/exe")
	if err != nil {
		return err
	}
	wanted, err := newVersion(program, configuration, o.Wish)
	if err != nil {
		return err
	}
	cfg, err := rest.InClusterConfig()
	if err != nil {
		return fmt.Errorf("find this pod's service account: %w; this command is for the Helm chart", err)
	}
	api, err := lease.REST(cfg)
	if err != nil {
		return err
	}
	return pod{dir: Dir, node: o.Node, out: out, leases: lease.Leases{API: api, Namespace: o.Namespace}, change: startUnit}.run(ctx, wanted)
}

// leases limit how many nodes change at once.
type leases interface {
	Take(ctx context.Context, node string, tell func(why string)) error
	Finish(ctx context.Context, node, failed string, tell func(why string)) error
	Holds(ctx context.Context, node string) (bool, error)
}

type pod struct {
	dir, node string
	out       io.Writer
	leases    leases
	// change has the node run [Apply], or joins one that is running, and returns at its end.
	change func(ctx context.Context) error
}

func (p pod) tell(why string) { fmt.Fprintln(p.out, "waiting:", why) }

func (p pod) run(ctx context.Context, wanted version) error {
	a, err := p.settle(ctx) // of an earlier pod
	if sum := wanted.sum(); err == nil && a.Of != sum {
		if err = p.begin(ctx, wanted, attempt{Of: sum, State: running}); err == nil {
			a, err = p.settle(ctx)
		}
	}
	if err != nil {
		return err
	}
	if a.State == failed {
		a.Outcome += fmt.Sprintf("\nThis node does not try the same version again. `journalctl -u %s` there has each step", unit)
		// Once an operator has freed its lease the pod has to start: else it holds up the DaemonSet.
		if held, err := p.leases.Holds(ctx, p.node); held || err != nil {
			return errors.Join(errors.New(a.Outcome), err)
		}
	}
	fmt.Fprintln(p.out, a.Outcome)
	return nil
}

// begin writes the new files, which change nothing yet, and waits for a lease.
func (p pod) begin(ctx context.Context, wanted version, a attempt) error {
	staged := filepath.Join(p.dir, next)
	if err := errors.Join(drop(staged), wanted.write(staged)); err != nil {
		return fmt.Errorf("copy cleave to the node: %w", err)
	}
	if err := p.leases.Take(ctx, p.node, p.tell); err != nil {
		return err
	}
	fmt.Fprintln(p.out, "took a lease, changing the node")
	return a.write(p.dir)
}

// settle waits for the end of the last attempt, and reports it once.
func (p pod) settle(ctx context.Context) (attempt, error) {
	a, err := readAttempt(p.dir)
	if err == nil && a.State == running {
		stopped := p.change(ctx)
		if ctx.Err() != nil {
			return a, ctx.Err() // the next pod goes on waiting
		}
		if a, err = readAttempt(p.dir); err == nil && a.State == running {
			if a.Began {
				return a, errors.Join(errors.New(unit+" was interrupted; the node goes back when this container starts again"), stopped)
			}
			a.State, a.Outcome = failed, errors.Join(errors.New(unit+" did not start, and the node is unchanged; is "+Dir+" mounted with noexec?"), stopped).Error()
			err = a.write(p.dir)
		}
	}
	if err != nil || a.State == "" || a.Reported {
		return a, err
	}
	why := ""
	if a.State == failed {
		why = a.Outcome
	}
	if err := p.leases.Finish(ctx, p.node, why, p.tell); err != nil {
		return a, err
	}
	a.Reported = true
	return a, a.write(p.dir)
}

// startUnit runs the new program on the node as a transient unit, and waits for its end.
func startUnit(ctx context.Context) error {
	for started := false; ; {
		active, err := withSystemd(ctx, func(c *dbus.Conn) (bool, error) {
			state, err := c.GetUnitPropertyContext(ctx, unit, "ActiveState")
			if err != nil {
				return false, err
			}
			if s := state.Value.Value(); s != "inactive" && s != "failed" {
				return true, nil
			}
			_ = c.ResetFailedUnitContext(ctx, unit) //nolint:errcheck // it may not exist
			if started {
				return false, nil
			}
			_, err = c.StartTransientUnitContext(ctx, unit, "fail", []dbus.Property{
				dbus.PropDescription("Install, upgrade or uninstall cleave for its Helm chart"),
				dbus.PropExecStart([]string{filepath.Join(Dir, next, systemd.Executable), "rollout", "--apply"}, true),
			}, nil)
			return true, err
		})
		switch {
		case err != nil && !started:
			return fmt.Errorf("start %s through the node's systemd: %w", unit, err)
		case err == nil && !active:
			return nil
		}
		// After the start an error means nothing: systemd drops its clients when it is upgraded.
		if started = true; !wait.For(ctx, lookEvery, nil) {
			return ctx.Err()
		}
	}
}

func withSystemd(ctx context.Context, do func(*dbus.Conn) (bool, error)) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	c, err := dbus.NewSystemdConnectionContext(ctx)
	if err != nil {
		return false, err
	}
	defer c.Close()
	return do(c)
}
