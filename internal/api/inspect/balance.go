package inspect

import (
	"context"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/balance"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/largest"
)

// thoroughWait is how long a request waits for all figures of the balances. A command without a daemon has no next time, so it
// waits up to gapWait while much of a full disk is unexplained.
const thoroughWait, gapWait = 3 * time.Second, 30 * time.Second

func usageOf(a node.Account) balance.Usage {
	return balance.Usage{
		UsedBytes: int64(a.OwnedBytes) + a.UnattributedBytes, OwnedBytes: int64(a.OwnedBytes), Incomplete: a.Unmeasured > 0,
		ScatteredBytes: a.BytesOf(node.ClassHost, node.ClassHostPath), DeletedBytes: a.BytesOf(node.ClassOpen, node.ClassHostOpen),
	}
}

// refreshBalances begins the measurements that are due: for the disks that the verdict describes, or for all if the demand
// is thorough. Each channel is closed when a measurement has ended.
func (in *Inspector) refreshBalances(ctx context.Context, state *node.State, demand balance.Demand) (running []<-chan struct{}) {
	s := in.assess(state)
	list := slices.DeleteFunc(slices.Clone(s.Filesystems), func(f view.FilesystemStatus) bool {
		return s.MeasuredAt == nil || f.Stuck || demand == balance.Background && !s.IsShort(f) || demand == balance.Quick && !s.Describes(f)
	})
	for _, f := range list {
		ended := in.balances.Refresh(ctx, f.Filesystem, usageOf(f.Account), demand, func() balance.Disk {
			state := state.WithPresentMounts()
			d := balance.Disk{
				Filesystem: f.Filesystem, Root: state.Host.Root, Mounts: state.Host.Mounts, Volumes: state.Host.VolumeMountpoints(), Unowned: map[string][]string{},
				Usage:   func() balance.Usage { return usageOf(in.node.State().Accounts[f.Device]) },
				Walk:    in.largest.Pace(len(list)),
				Counted: func(ctx context.Context) (int64, bool) { return in.largest.UnownedBytes(ctx, f.Device.String()) },
			}
			for _, p := range largest.Unowned(state, f.Device.String()) {
				d.Unowned[p.Path] = p.Without
			}
			return d
		})
		if ended != nil {
			running = append(running, ended)
		}
	}
	return running
}

// measureBalances brings the balances up to date for the next status, as far as it can in a moment.
func (in *Inspector) measureBalances(ctx context.Context, state *node.State, r view.BalanceRequest) (running []<-chan struct{}) {
	demands, until := []balance.Demand{balance.Quick}, time.Now().Add(lookWait)
	if r.All { // twice, because the first may only join a quick measurement
		demands, until = []balance.Demand{balance.Thorough, balance.Thorough}, time.Now().Add(thoroughWait)
	}
	for _, demand := range demands {
		running = in.refreshBalances(ctx, state, demand)
		for _, ended := range running {
			wait.For(ctx, time.Until(until), ended)
		}
	}
	return running
}

func (in *Inspector) balance(ctx context.Context, r view.BalanceRequest) (any, error) {
	in.measureBalances(ctx, in.state(ctx), r)
	return struct{}{}, nil
}

func (l *local) balance(ctx context.Context, r view.BalanceRequest) (any, error) {
	state := l.measured(ctx)
	if !l.complete() {
		return struct{}{}, nil
	}
	s := l.in.assess(state)
	gap := func(f view.FilesystemStatus) bool {
		b := l.in.balances.Of(f.Filesystem, usageOf(f.Account))
		return b != nil && b.Partial && b.Notable(b.UnexplainedBytes) && s.Describes(f)
	}
	ctx, cancel := context.WithTimeout(ctx, gapWait)
	defer cancel()
	for _, ended := range l.in.measureBalances(ctx, state, r) {
		for over := false; !over && ctx.Err() == nil && slices.ContainsFunc(s.Filesystems, gap); {
			select {
			case <-ended:
				over = true
			case <-time.After(progressEvery):
			}
		}
	}
	return struct{}{}, nil
}

// withBalances adds to a status what the ledger does not show.
func (in *Inspector) withBalances(s *view.Status, state *node.State) {
	for i, f := range s.Filesystems {
		s.Filesystems[i].Balance = in.balances.Of(f.Filesystem, usageOf(f.Account))
	}
	s.VolumeFaults = in.volumes.Check(state)
}

// WithHidden adds the data beneath mount points to a status of the running cleave, whose unit may not look there.
func WithHidden(ctx context.Context, s view.Status) view.Status {
	mounts, err := fsstats.OwnMounts()
	if err != nil || s.Direct != nil {
		return s
	}
	ctx, cancel := context.WithTimeout(ctx, gapWait)
	defer cancel()
	for i, f := range s.Filesystems {
		if f.Balance != nil && !f.Stuck {
			s.Filesystems[i].Balance = new(f.Balance.WithHidden(ctx, f.Filesystem, mounts))
		}
	}
	return withBeneath(s).WithFix()
}
