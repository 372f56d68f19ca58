package evict

import (
	"context"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/proxy/imagelock"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// newImage returns the image of a name if all its records were created since some time, and nothing uses it.
func newImage(images []inventory.Image, namespace, name string, since time.Time) (none inventory.Image, _ bool) {
	i := slices.IndexFunc(images, func(i inventory.Image) bool { return i.Namespace == namespace && imagelock.Matcher(i.Names)(name) })
	if i < 0 || images[i].CreatedAt.Before(since) || images[i].Pinned || len(images[i].Users) > 0 {
		return none, false
	}
	return images[i], true
}

// newImage reads containerd's store anew.
func (p *Pulls) newImage(ctx context.Context, name string, since time.Time) (image inventory.Image, ok bool, _ error) {
	p.pictures.Forget(ctx)
	picture, err := p.pictures.Picture(ctx, 0, nil)
	if err == nil {
		image, ok = newImage(picture.Images, p.namespace, name, since)
	}
	return image, ok, err
}

// Added implements [pullroom.NewImages].
func (p *Pulls) Added(ctx context.Context, name string, since time.Time, on control.PullDisk) (int64, error) {
	f, err := p.node.Filesystem(on.Signal)
	if err != nil {
		return 0, err
	}
	image, _, err := p.newImage(ctx, name, since)
	size := image.Exclusive.On(f.Device.String())
	if on.Inodes() {
		return size.Inodes, err
	}
	return size.Bytes, err
}

// Remove implements [pullroom.NewImages]. The image's lock is still that of its own pull. So another pod may have been told
// that it is present; creating that pod's container then fails once, and the kubelet pulls it.
func (p *Pulls) Remove(ctx context.Context, name string, since time.Time) (bool, error) {
	image, ok, err := p.newImage(ctx, name, since)
	if !ok || p.loop.MayAct() != nil {
		return false, err
	}
	facts, records, err := p.store.ImageWithRecords(ctx, image.Names)
	older := func(r inventory.Record) bool { return r.CreatedAt.Before(since) }
	if err != nil || facts.Pinned || len(facts.Users) > 0 || slices.ContainsFunc(records, older) {
		return false, err
	}
	err = p.store.RemoveImage(ctx, records, true)
	return err == nil, err
}
