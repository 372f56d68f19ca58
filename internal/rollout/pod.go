package rollout

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"syscall"
	"time"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/kube/lease"
)

const (
	// checkEvery is how often the pod checks that the install is in effect. A node that has just booted gets checkAgain more.
	checkEvery, checkAgain = 30 * time.Second, 10 * time.Second
	// The pause before another attempt doubles from firstPause. Mending restarts the kubelet, so its pause gets longer.
	firstPause, longestBlockedPause, longestMendPause = 30 * time.Second, 5 * time.Minute, 2 * time.Hour
	// longestChargedPause leaves a budget to others, since each attempt takes a disruption from it for two minutes.
	longestChargedPause = 30 * time.Minute
)

// leases limit how many nodes change at once.
type leases interface {
	Take(ctx context.Context, node string, tell func(why error)) error
	Finish(ctx context.Context, node, failed string, tell func(why error)) error
	GiveBack(ctx context.Context, node string, tell func(why error)) error
	Holds(ctx context.Context, node string) (bool, error)
}

// pod is the chart's container rollout.
type pod struct {
	dir, node string
	leases    leases
	// wanted makes the version, which has the whole program and so is not kept. sum identifies it.
	wanted    func() (version, error)
	sum       string
	uninstall bool
	// room returns why the program must not be copied to the node.
	room func(ctx context.Context, configuration []byte, rollback bool) error
	// change has the node run [Apply], or joins one that is running, and returns at its end.
	change func(ctx context.Context) error
	// check returns why cleave is not active on the node. It is nil in an uninstall.
	check  func(ctx context.Context) error
	report func(ctx context.Context, s gateway.Rollout)
}

// once brings the node to the wanted version, unless that has failed or was done before. The error is that of the attempt,
// also of an earlier one.
func (p pod) once(ctx context.Context) error {
	a, err := p.reconcile(ctx, false)
	if err != nil {
		return err
	}
	if s := a.state(); !s.Ready() {
		// Once an operator has freed its lease the pod has to start: else it holds up the DaemonSet.
		if held, err := p.leases.Holds(ctx, p.node); held || err != nil || a.State == blocked {
			return errors.Join(errors.New(s.Message), err)
		}
	}
	p.report(ctx, a.state())
	return nil
}

// stay brings the node to the wanted version, and keeps it there until ctx ends.
func (p pod) stay(ctx context.Context) error {
	a, err := p.reconcile(ctx, false)
	pause, next := firstPause, time.Time{}
	for ; err == nil; err = ctx.Err() {
		s, longest := p.stateAfter(ctx, a)
		p.report(ctx, s)
		switch {
		case longest == 0 && time.Since(next) > longestMendPause:
			pause = firstPause
		case longest == 0:
		case s.State == gateway.Blocked && next.IsZero(): // it has just tried
			next = time.Now().Add(pause)
		case !time.Now().Before(next):
			if a, err = p.retry(ctx, a, s); err != nil {
				return err
			}
			next, pause = time.Now().Add(min(pause, longest)), min(2*pause, longest)
			continue
		}
		wait.For(ctx, checkEvery, nil)
	}
	return err
}

// stateAfter returns the node's state after an attempt. If that calls for another one, longest is the longest pause before it.
func (p pod) stateAfter(ctx context.Context, a attempt) (s gateway.Rollout, longest time.Duration) {
	s = a.state()
	switch {
	case s.State == gateway.Blocked:
		return s, p.longestPause()
	case p.check == nil || s.State != gateway.Done && s.State != gateway.Undone:
		return s, 0
	}
	err := p.check(ctx)
	if err != nil && wait.For(ctx, checkAgain, nil) {
		err = p.check(ctx)
	}
	switch {
	case err == nil && a.State != done:
		return gateway.Rollout{State: gateway.Done, Message: "cleave is active again"}, 0
	case err == nil:
		return s, 0
	case a.State == done:
		s.Message = err.Error()
	}
	s.State = gateway.Undone
	return s, longestMendPause
}

// longestPause is for a node that is blocked.
func (p pod) longestPause() time.Duration {
	if _, err := os.Stat(filepath.Join(p.dir, chargedFile)); err == nil {
		return longestChargedPause
	}
	return longestBlockedPause
}

// retry makes another attempt at the wanted version. The node keeps its state meanwhile.
func (p pod) retry(ctx context.Context, last attempt, s gateway.Rollout) (attempt, error) {
	report := p.report
	p.report = func(ctx context.Context, _ gateway.Rollout) { report(ctx, s) }
	return p.reconcile(ctx, last.mends() || last.State == done)
}

// reconcile makes an attempt at the wanted version if one is due, or to mend the node, and returns the last one.
func (p pod) reconcile(ctx context.Context, mend bool) (attempt, error) {
	a, err := p.takeOver(ctx)
	if err != nil || !mend && (a.Of == p.sum+mendMark || a.Of == p.sum && (a.State == done || a.State == failed)) {
		return a, err
	}
	if a = (attempt{Of: p.sum, State: running}); mend {
		a.Of += mendMark
	}
	switch err := p.stage(ctx); {
	case errors.Is(err, syscall.EROFS), errors.Is(err, os.ErrPermission):
		a.end("", unchanged{unfit, err})
		return a, nil
	case err != nil && p.uninstall && !hasVersion(p.dir, current):
		a.end("this chart has installed nothing on the node", nil)
		return a, nil
	case err != nil:
		a.end("", block(err))
		return a, nil
	}
	if err := p.leases.Take(ctx, p.node, p.waiting(ctx)); err != nil {
		return a, err
	}
	if err := a.write(p.dir); err != nil {
		return a, errors.Join(err, p.leases.Finish(ctx, p.node, "", p.waiting(ctx)))
	}
	return p.settle(ctx)
}

func (p pod) waiting(ctx context.Context) func(error) {
	return func(why error) {
		s := gateway.Rollout{State: gateway.Queued, Message: why.Error()}
		if errors.Is(why, lease.ErrStopped) {
			s.State = gateway.Stopped
		}
		p.report(ctx, s)
	}
}

// stage writes the new files, which change nothing yet.
func (p pod) stage(ctx context.Context) error {
	defer debug.FreeOSMemory()
	staged := filepath.Join(p.dir, next)
	wanted, err := p.wanted()
	if err == nil {
		err = drop(staged)
	}
	if err == nil && !wanted.linkProgram(filepath.Join(p.dir, current), staged) {
		err = p.room(ctx, wanted[config.DefaultPath], wanted.isRollback(p.dir))
	}
	if err == nil {
		err = wanted.write(staged)
	}
	if err != nil {
		_ = drop(staged) //nolint:errcheck // the next attempt drops it too
		return fmt.Errorf("copy cleave to the node: %w", err)
	}
	return nil
}

// takeOver ends what an earlier pod has begun, and returns the last attempt.
func (p pod) takeOver(ctx context.Context) (attempt, error) {
	a, err := p.settle(ctx)
	if err != nil || !hasVersion(p.dir, next) {
		return a, err
	}
	// That pod has ended while it waited for a lease, or just as it got one.
	if err := p.leases.GiveBack(ctx, p.node, p.waiting(ctx)); err != nil {
		return a, err
	}
	return a, drop(filepath.Join(p.dir, next))
}

// settle waits for the end of the last attempt, and reports it to the lease once.
func (p pod) settle(ctx context.Context) (attempt, error) {
	a, err := readAttempt(p.dir)
	if err == nil && a.State == running {
		if superseded := filepath.Join(p.dir, supersededFile); strings.TrimSuffix(a.Of, mendMark) == p.sum {
			_ = os.Remove(superseded) //nolint:errcheck // usually there is none
		} else if err := writeFile(superseded, nil, 0o600); err != nil {
			return a, err
		}
		p.report(ctx, gateway.Rollout{State: gateway.Changing, Message: "the node has a lease, and is being changed"})
		stopped := p.change(ctx)
		if ctx.Err() != nil {
			return a, ctx.Err() // the next pod goes on waiting
		}
		if a, err = readAttempt(p.dir); err == nil && a.State == running {
			if a.Began {
				return a, errors.Join(errors.New(unit+" was interrupted; the change is resumed when this container starts again"), stopped)
			}
			a.end("", p.notStarted(stopped))
			err = errors.Join(a.write(p.dir), drop(filepath.Join(p.dir, next)))
		}
	}
	if err != nil || a.State == "" || a.Reported {
		return a, err
	}
	why := ""
	if a.state().State == gateway.Failed {
		why = a.Outcome
	}
	if err := p.leases.Finish(ctx, p.node, why, p.waiting(ctx)); err != nil {
		return a, err
	}
	a.Reported = true
	return a, a.write(p.dir)
}

// notStarted is the error of a unit that has ended before it changed anything, and has not said why.
func (p pod) notStarted(why error) error {
	err := errors.Join(errors.New(unit+" did not run. The node needs systemd, and has to run programs in "+Dir+", which noexec or a security policy may forbid"), why)
	if !hasVersion(p.dir, current) {
		return unchanged{unfit, err}
	}
	return block(err) // it has run there before
}
