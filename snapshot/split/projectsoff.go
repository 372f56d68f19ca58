package split

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/containerd/containerd/v2/core/snapshots"
	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/fsstats/quota"
	"github.com/cleave-cri/cleave/snapshot/split/fence"
)

// formerProjects is what is known of the project IDs from a time when project quota was on.
type formerProjects struct {
	// lifted says that no layer has another limit than that of its label.
	lifted bool
	// limited are the IDs of the layers that have kept such a limit.
	limited []uint32
}

// retireProjects removes the limits that were set while project quota was on: the kernel would keep
// them, and no request can change them any more. It ends when none of ours is left.
func (s *Snapshotter) retireProjects(ctx context.Context) {
	if s.projects != nil {
		return
	}
	ticker := time.NewTicker(checkPeriod)
	defer ticker.Stop()
	var former formerProjects
	for problem := ""; ; {
		switch err := s.retireOnce(ctx, &former); {
		case ctx.Err() != nil, errors.Is(err, quota.ErrNotSupported), former.lifted && len(former.limited) == 0:
			return
		case err != nil && err.Error() != problem:
			problem = err.Error()
			s.log.Warn("writable layers may still have limits, although project quota is off", zap.Error(err))
		}
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

// retireOnce lifts the limits of the layers, and removes those of layers that are gone.
func (s *Snapshotter) retireOnce(ctx context.Context, former *formerProjects) error {
	if s.gate.Quick() != nil {
		return nil // the gate has logged it
	}
	root, err := s.gate.Root(fence.Container)
	if err != nil {
		return err
	}
	p := &projects{ledger: s.opts.ledger}
	if !former.lifted {
		err := p.on(root, func(a *quota.Assigner) (err error) { former.limited, err = s.liftLimits(ctx, a); return err })
		former.lifted = err == nil
		return err
	}
	// Any other account of our range may be another program's by now.
	former.limited = slices.DeleteFunc(former.limited, func(id uint32) bool {
		var cleared []uint32
		err = cmp.Or(err, p.within(root, quota.Range{First: id, Last: id}, func(a *quota.Assigner) (err error) { cleared, err = a.Tidy(ctx); return err }))
		return len(cleared) > 0
	})
	return err
}

// liftLimits leaves each layer only the limit of its label, and returns the IDs that keep one.
func (s *Snapshotter) liftLimits(ctx context.Context, a *quota.Assigner) (limited []uint32, _ error) {
	labelled := map[string]uint64{}
	errs := []error{s.db.eachSnapshot(ctx, func(id string, info snapshots.Info, rec record) error {
		if rec.Root == fence.Container {
			labelled[id] = maxSize(info.Labels)
		}
		return nil
	})}
	for _, id := range slices.Sorted(maps.Keys(labelled)) {
		maxBytes := labelled[id]
		account, err := a.Project(id)
		if noAccount(err) {
			continue
		}
		if maxBytes > 0 && account.Limit.Bytes > 0 {
			limited = append(limited, account.ID)
		}
		if has := account.Limit.Bytes; err == nil && has > 0 && (maxBytes == 0 || has < maxBytes) {
			// We never limit inodes.
			if _, err = a.SetLimit(id, quota.Limit{Bytes: maxBytes, Inodes: account.Limit.Inodes}); err == nil {
				s.log.Info("a writable layer's limit is lifted, because project quota is off", zap.String("id", id), zap.Uint64("bytes", maxBytes))
			}
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("lift the limit of snapshot %s: %w", id, err))
		}
	}
	return limited, cmp.Or(errs...)
}
