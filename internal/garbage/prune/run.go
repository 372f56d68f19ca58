package prune

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/reclaim"
)

const (
	// atOnce is how many items are deleted side by side. containerd writes one at a time, so more would only
	// lengthen the time between an item's second look and its deletion.
	atOnce = 4
	// spaceWait is how long space that is missing is waited for after the last of it has come: xfs and btrfs free
	// it in the background.
	spaceWait, spacePoll = 2 * time.Second, 20 * time.Millisecond
)

// Pruner plans and carries out the prunes of one node.
type Pruner struct {
	Reclaimer *reclaim.Reclaimer
	// Places are the node's filesystems.
	Places func() []fsstats.Place
	// Record gets a plan of which something was deleted.
	Record func(context.Context, *Plan)
}

// Plan says what a request would delete, and changes nothing.
func (pr Pruner) Plan(ctx context.Context, r Request) *Plan {
	return NewPlan(pr.Reclaimer.Survey(ctx), pr.Places(), r, time.Now())
}

// ForDisk is [Plan.For] the disk with a path or a device's name.
func (pr Pruner) ForDisk(p *Plan, disk string) (*Plan, error) {
	on, err := pr.Reclaimer.Node.FilesystemOf(disk)
	_, absent := os.Stat(disk)
	// The node of a device is on another filesystem than the one that the device has.
	at := slices.IndexFunc(p.Disks, func(d Disk) bool { return d.Source == disk || err == nil && absent == nil && d.Device == on.Device })
	if at < 0 {
		return nil, fmt.Errorf("--disk %s is none of the disks of the kubelet and of containerd: `cleave status --all` lists them", termtext.Name(disk))
	}
	return p.For(p.Disks[at].Device.String()), nil
}

// Run deletes the items of a plan and no others, and writes the outcome into it. When ctx ends it completes those that it
// has begun.
func (pr Pruner) Run(ctx context.Context, p *Plan) error {
	p.DryRun = false
	for i, d := range p.Disks { // a person may have thought about it for long
		if now, err := pr.Reclaimer.Node.FilesystemOf(d.path); err == nil {
			p.Disks[i].Filesystem = now
		}
	}
	failed := p.deleteAll(ctx, pr.Reclaimer.Deleter())
	deleted := p.Items.Where(func(i Item) bool { return i.Deleted })
	for i := range p.Disks {
		pr.measure(ctx, &p.Disks[i], deleted, p.request.Free)
	}
	if len(deleted) > 0 {
		pr.Record(context.WithoutCancel(ctx), p)
	}
	if bad := p.Items.Where(func(i Item) bool { return i.Error != "" }); len(bad) > 0 {
		failed = errors.Join(fmt.Errorf("%s could not be deleted", bad), failed)
	}
	if ctx.Err() != nil {
		return errors.New("interrupted; run it again for the rest")
	}
	return failed
}

// delete deletes each item once those that it has to wait for are gone. Of items with an outcome it tries only those
// that have lacked space.
func (list Items) delete(ctx context.Context, limit int, remove func(context.Context, reclaim.Garbage) error) {
	var workers errgroup.Group
	workers.SetLimit(limit)
	places, ended := map[string]int{}, make([]chan struct{}, len(list))
	for i, item := range list {
		places[item.ID], ended[i] = i, make(chan struct{})
	}
	for i := range list {
		workers.Go(func() error {
			defer close(ended[i])
			if !list[i].noSpace && (list[i].Deleted || list[i].Kept != "" || list[i].Error != "") {
				return nil
			}
			for _, id := range list[i].garbage.After {
				if <-ended[places[id]]; !list[places[id]].Deleted && ctx.Err() == nil {
					list[i].Kept, list[i].noSpace = list[places[id]].Name+" was not deleted", list[places[id]].noSpace
					return nil
				}
			}
			if ctx.Err() == nil {
				list[i].ended(remove(ctx, list[i].garbage))
			}
			return nil
		})
	}
	_ = workers.Wait() //nolint:errcheck // the items have the errors
}

func (i *Item) ended(err error) {
	i.Kept, i.Error, i.noSpace = "", "", reclaim.NoSpace(err)
	var kept reclaim.KeptError
	switch {
	case err == nil:
		i.Deleted = true
	case errors.As(err, &kept):
		i.Kept = termtext.WithoutRPC(err.Error())
	default:
		i.Error = termtext.WithoutRPC(err.Error())
	}
}

// measure waits for the space of the deleted items, and notes what a disk has gained.
func (pr Pruner) measure(ctx context.Context, d *Disk, deleted Items, target Target) {
	expected, rose := deleted.Frees(d.Device.String()).Bytes, time.Now()
	for {
		if expected > 0 {
			_ = d.Commit(ctx) //nolint:errcheck // then the space comes later
		}
		now, err := pr.Reclaimer.Node.FilesystemOf(d.path)
		if err != nil {
			return
		}
		gained := Amount{Bytes: int64(d.UsedBytes) - int64(now.UsedBytes)}
		if before, limited := d.InodesUsed(); limited {
			after, _ := now.InodesUsed()
			gained.Inodes = int64(before) - int64(after)
		}
		if d.Gained == nil || gained.Bytes > d.Gained.Bytes {
			lacks := target.missing(now)
			d.Gained, d.AvailableAfter, d.BelowTarget, rose = &gained, &now.AvailableBytes, lacks.Bytes > 0 || lacks.Inodes > 0, time.Now()
		}
		if !d.fallsShort(expected) || time.Since(rose) > spaceWait || !wait.For(ctx, spacePoll, nil) {
			return
		}
	}
}

// fallsShort says that a disk has gained clearly less than was expected.
func (d Disk) fallsShort(expected int64) bool {
	return expected > 0 && d.Gained != nil && expected-d.Gained.Bytes > max(expected/50, 1<<20)
}
