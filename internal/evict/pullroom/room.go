package pullroom

import (
	"context"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// rounds bounds the estimates for one pull: a deleted image may have had layers that it needs.
const rounds = 3

// inTurn calls do while no other pull is judged.
func (g *Guard) inTurn(ctx context.Context, do func() (*control.PullRefusal, error)) (*control.PullRefusal, error) {
	select {
	case g.turn <- struct{}{}:
		defer func() { <-g.turn }()
		return do()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// await makes room for all pulls that wait, unless another one has done so for p.
func (g *Guard) await(ctx context.Context, p *pull) (*control.PullRefusal, error) {
	return g.inTurn(ctx, func() (_ *control.PullRefusal, err error) {
		if !p.judged {
			err = g.makeRoom(ctx, g.now())
		}
		return p.refusal, err
	})
}

// makeRoom judges the waiting pulls whose layers are known, and frees what those that fit still need.
func (g *Guard) makeRoom(ctx context.Context, all []seen) error {
	// Disks are read before the store, and their figures only rise, so that neither space that comes
	// late nor the progress of a download counts as a need.
	disks, err := g.parts.Disks(ctx)
	if err != nil {
		return err
	}
	store, err := g.parts.Estimator(ctx, time.Now())
	if err != nil {
		return err
	}
	var layers []inventory.PullLayer
	why := ""
	for _, p := range all {
		if !p.judged && p.layers != nil && p.began.IsZero() {
			if p.refusal, p.fits, err = g.judge(ctx, p, all, store, disks); err != nil {
				return err
			}
			if p.judged = true; p.fits && store.Missing(p.layers).UnpackBytes > 0 {
				why = "(before the pull of " + p.image + ")"
			}
		}
		if p.fits {
			layers = append(layers, p.layers...)
		}
	}
	for round := 1; why != ""; round++ {
		if some, err := g.free(ctx, disks, store.Missing(layers), why); err != nil || !some || round == rounds {
			return err
		}
		if store, err = g.parts.Estimator(ctx, time.Now()); err != nil {
			return err
		}
	}
	return nil
}

// free frees what is needed on each disk, adds that to its figures, and says whether it was any.
func (g *Guard) free(ctx context.Context, disks []control.PullDisk, missing inventory.PullSize, why string) (some bool, _ error) {
	for i := range disks {
		d := &disks[i]
		if some { // a deleted image has freed space on both disks
			if err := g.rise(ctx, d); err != nil {
				return false, err
			}
		}
		if lacks := d.Lacks(control.PullSize(missing)); lacks > 0 {
			freed, _, err := g.parts.Free(ctx, *d, lacks, why)
			if err != nil {
				return false, err
			}
			d.Available, some = d.Available+freed, some || freed > 0
		}
	}
	return some, nil
}

// rise takes a disk's present figure if that is higher.
func (g *Guard) rise(ctx context.Context, d *control.PullDisk) error {
	now, err := g.parts.Disks(ctx)
	if i := slices.IndexFunc(now, func(other control.PullDisk) bool { return other.Signal == d.Signal }); i >= 0 {
		d.Available = max(d.Available, now[i].Available)
	}
	return err
}

// judge has a pull judged by its layers. What can be deleted and what pods hold is looked up only where it matters.
func (g *Guard) judge(ctx context.Context, p seen, all []seen, store inventory.Pulls, disks []control.PullDisk) (_ *control.PullRefusal, fits bool, err error) {
	p.Least, p.Likely = control.PullSize(store.Least().Missing(p.layers)), control.PullSize(store.Missing(p.layers))
	g.change(func() { p.pull.Least, p.pull.Likely = p.Least, p.Likely })
	admitted := facts(slices.DeleteFunc(slices.Clone(all), func(o seen) bool { return o.began.IsZero() && (!o.judged || o.refusal != nil) }))
	_, short := control.JudgePull(p.Pull, admitted, disks)
	for _, i := range short {
		p.Pull = g.claim(ctx, p, all, disks[i])
		if d := &disks[i]; !d.Inodes() { // how many inodes a deletion frees is not known
			if d.Reclaimable, err = g.parts.Reclaimable(ctx, *d); err == nil {
				err = g.rise(ctx, d) // what was deleted meanwhile is in neither figure
			}
			if err != nil {
				return nil, false, err
			}
			if d.Reclaimable == 0 {
				g.exhausted(p.pull, *d, 0)
			}
		}
	}
	refusal, short := control.JudgePull(p.Pull, admitted, disks)
	return refusal, short == nil, nil
}
