package prune

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/reclaim"
)

// deleteAll deletes the items, and has containerd free their space. All are tried once before any is forced: those
// that need no database may make room for the others. The rest is tried as long as some of it goes.
func (p *Plan) deleteAll(ctx context.Context, d *reclaim.Deleter) error {
	p.Items.delete(ctx, atOnce, d.Delete)
	for before := -1; ; {
		var deleted []reclaim.Garbage
		for _, item := range p.Items.Where(func(i Item) bool { return i.Deleted }) {
			deleted = append(deleted, item.garbage)
		}
		err := d.Collect(ctx, deleted)
		switch left := slices.ContainsFunc(p.Items, func(i Item) bool { return i.noSpace }); {
		case left && len(deleted) > before && ctx.Err() == nil:
			before = len(deleted)
			p.Items.delete(ctx, 1, d.Force)
		case left, reclaim.NoSpace(err):
			return errors.Join(err, p.noRoom())
		default:
			return err
		}
	}
}

// noRoom says how to get the little space that containerd needs.
func (p *Plan) noRoom() error {
	const problem = "containerd has no space to record a deletion"
	for _, o := range p.Offers {
		files := o.Items.Where(func(i Item) bool { return has(i.Kind, plainFiles) })
		if slices.ContainsFunc(p.Disks, func(d Disk) bool { return d.AvailableBytes < 1<<20 && files.Frees(d.Device.String()).Bytes >= 1<<20 }) {
			return fmt.Errorf("%s: `cleave prune --include %s` makes some", problem, strings.Join(slices.Concat(p.request.Include, o.Include), ","))
		}
	}
	return fmt.Errorf("%s: stop the writer that `cleave status` names, or free a few MiB by hand, and run `cleave prune` again", problem)
}
