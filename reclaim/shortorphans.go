package reclaim

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// planOrphans picks the orphans that a prune would delete, as far as they lie on a target's filesystem. Nothing is lost
// with them, so it picks more than is needed.
func (r *Reclaimer) planOrphans(ctx context.Context, t control.Target) (record.Step, error) {
	on, err := r.Node.Filesystem(t.Signal)
	if err != nil {
		return record.Step{}, err
	}
	found, err := r.recentOrphans(ctx)
	if err != nil && !errors.Is(err, snapshot.ErrUnsupported) {
		return record.Step{}, err
	}
	takes := func(o Orphan) inventory.Figure {
		return inventory.Amount{PerFilesystem: o.Takes}.On(on.Device.String())
	}
	pullsHere := slices.ContainsFunc(found, func(o Orphan) bool { return o.OfPull && takes(o).Inodes > 0 })
	step := record.Step{Kind: engine.Orphans}
	for _, o := range found {
		// What several attempts at a pull share counts for one of them, and comes free only with all.
		if (takes(o).Inodes > 0 || o.OfPull && pullsHere) && r.stuck.of(o.Name) == nil {
			step.Items = append(step.Items, record.Item{ID: o.Name, Rule: "GAP-46", ExpectedBytes: new(takes(o).Bytes), Note: o.Proof})
		}
	}
	if skipsSmall(t, step) {
		step.Items = slices.DeleteFunc(step.Items, func(i record.Item) bool {
			return !worthwhile(i) && !slices.ContainsFunc(found, func(o Orphan) bool { return o.Name == i.ID && o.OfPull })
		})
	}
	if len(step.Items) == 0 {
		return record.Step{}, nil
	}
	return step, nil
}

// recentOrphans goes by the cached picture, unless that has a pull: no event says that one has ended (CTD-92).
func (r *Reclaimer) recentOrphans(ctx context.Context) ([]Orphan, error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	p, err := r.Store.Picture(ctx, PictureMaxAge, func(*inventory.Picture) bool { return true })
	if err != nil {
		return nil, err
	}
	if time.Since(p.At) > PictureMaxAge && p.HasPulls(r.Namespace, 0) {
		p = nil
	}
	return r.Orphans.due(ctx, p, true)
}

// runOrphans deletes the orphans of such a plan, each with a fresh proof, and waits for their space.
func (r *Reclaimer) runOrphans(ctx context.Context, site Site, step record.Step) (record.Step, error) {
	defer r.Store.Forget(ctx) // images may have shared layers with them
	proof := r.Orphans.proof(true)
	return site.run(ctx, step, func(ctx context.Context, item record.Item) (removal, error) {
		o, err := stillOrphan(ctx, proof, item.ID)
		if errors.Is(err, errNoOrphan) {
			return removal{}, errSkip
		}
		return removal{what: "orphan", delete: func(ctx context.Context) error {
			err := o.remove(ctx)
			if err == nil && o.Object.Lease != "" {
				err = r.Images.Store.Collect(ctx)
			}
			if err != nil {
				r.stuck.add(o.Name, err, refusedFor)
			}
			return err
		}}, err
	})
}
