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
	// found says that a layer has one; lifted that none has another limit than that of its label.
	found, lifted bool
}

// retireProjects removes the limits that were set while project quota was on: the kernel would keep
// them, and no request can change them any more. It ends after one look unless a layer has an ID of ours.
func (s *Snapshotter) retireProjects(ctx context.Context) {
	if s.projects != nil {
		return
	}
	ticker := time.NewTicker(checkPeriod)
	defer ticker.Stop()
	var former formerProjects
	for problem := ""; ; {
		switch err := s.retireOnce(ctx, &former); {
		case ctx.Err() != nil, errors.Is(err, quota.ErrNotSupported), former.lifted && !former.found:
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
	return (&projects{ledger: s.opts.ledger}).on(root, func(a *quota.Assigner) (err error) {
		if !former.lifted {
			former.found, err = s.liftLimits(ctx, a)
			former.lifted = err == nil
		}
		// Where we have never assigned an ID, the accounts of our range are another program's.
		if err == nil && former.found {
			_, err = a.Tidy(ctx)
		}
		return err
	})
}

// liftLimits leaves each layer only the limit of its label, and says whether any has an ID of ours.
func (s *Snapshotter) liftLimits(ctx context.Context, a *quota.Assigner) (found bool, _ error) {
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
		found = true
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
	return found, cmp.Or(errs...)
}
