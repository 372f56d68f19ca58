package pullroom

import (
	"context"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// rounds bounds the estimates for one pull: a deleted image may have had layers that it needs.
const rounds = 3

// verdict is what the estimates say of a pull.
type verdict struct {
	// refusal is set if it can't fit.
	refusal *Refusal
	// unsure says that it probably does not fit, so that nothing is deleted for its estimate.
	unsure bool
}

// inTurn calls do while no other pull is judged.
func (g *Guard) inTurn(ctx context.Context, do func() (*Refusal, error)) (*Refusal, error) {
	select {
	case g.turn <- struct{}{}:
		defer func() { <-g.turn }()
		return do()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// await makes room for all pulls that wait, unless another one has done so for p.
func (g *Guard) await(ctx context.Context, p *pull) (*Refusal, error) {
	return g.inTurn(ctx, func() (_ *Refusal, err error) {
		if p.verdict == nil {
			err = g.makeRoom(ctx, g.now())
		}
		if p.verdict == nil {
			return nil, err
		}
		return p.verdict.refusal, err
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
		if p.verdict == nil && p.layers != nil && p.began.IsZero() {
			if p.verdict, err = g.judge(ctx, p, all, store, disks); err != nil {
				return err
			}
			if v := p.verdict; v.refusal == nil && !v.unsure && store.Missing(p.layers).UnpackBytes > 0 {
				why = "(before the pull of " + p.image + ")"
			}
		}
		if v := p.verdict; v != nil && v.refusal == nil && !v.unsure {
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
func (g *Guard) free(ctx context.Context, disks []Disk, missing inventory.PullSize, why string) (some bool, _ error) {
	for i := range disks {
		d := &disks[i]
		need := d.of(missing)
		if need == 0 {
			continue
		}
		if some { // a deleted image has freed space on both disks
			if err := g.rise(ctx, d); err != nil {
				return false, err
			}
		}
		if lacks := need + d.aim() - d.Available; lacks > 0 {
			freed, err := g.parts.Free(ctx, d.Signal, lacks, why)
			if err != nil {
				return false, err
			}
			d.Available, some = d.Available+freed, some || freed > 0
		}
	}
	return some, nil
}

// rise takes a disk's present figure if that is higher.
func (g *Guard) rise(ctx context.Context, d *Disk) error {
	now, err := g.parts.Disks(ctx)
	if i := slices.IndexFunc(now, func(other Disk) bool { return other.Signal == d.Signal }); i >= 0 {
		d.Available = max(d.Available, now[i].Available)
	}
	return err
}

// judge compares a pull with the room that it would have alone, once all is reclaimed that can be.
func (g *Guard) judge(ctx context.Context, p seen, all []seen, store inventory.Pulls, disks []Disk) (*verdict, error) {
	least, likely := store.Least().Missing(p.layers), store.Missing(p.layers)
	g.change(func() { p.pull.least, p.pull.likely = least, likely })
	v := &verdict{}
	if likely.UnpackBytes == 0 {
		return v, nil // it is present
	}
	for i := range disks {
		d, tooLittle := &disks[i], int64(0)
		if p.earlier.on == d.Signal {
			tooLittle = p.earlier.tooLittle
		}
		need := max(d.of(least), tooLittle+tooLittle/10) // a retry is worth it only with clearly more room
		want := max(need, d.of(likely))
		room, err := g.roomFor(ctx, want, d, all)
		if err != nil {
			return nil, err
		}
		small := tooLittle == 0 && need <= smallBytes
		if need > room && !small && !g.exempt(p.image, all) {
			return &verdict{refusal: &Refusal{Mountpoint: d.Mountpoint, Inodes: d.inodes(), Need: max(d.of(least), tooLittle), Room: room}}, nil
		}
		v.unsure = v.unsure || want > room
	}
	return v, nil
}

// roomFor is the room on a disk before the running pulls took theirs. If that is less than wanted, it
// includes what can be reclaimed.
func (g *Guard) roomFor(ctx context.Context, want int64, d *Disk, all []seen) (int64, error) {
	found := d.Available
	for _, p := range all {
		if !p.began.IsZero() {
			found = max(found, p.found[d.Signal])
		}
	}
	room := d.room(found)
	if want <= room || d.inodes() { // how many inodes a deletion frees is not known
		return room, nil
	}
	more, err := g.parts.Reclaimable(ctx, d.Signal)
	if err != nil {
		return 0, err
	}
	err = g.rise(ctx, d) // what was deleted meanwhile is in neither figure
	return max(room, d.room(max(found, d.Available)+more)), err
}
