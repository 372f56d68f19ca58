package evict

import (
	"context"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/proxy/imagelock"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// newImage returns the image of a name, if any. ok says that all its records were created since some time, and that
// nothing uses it.
func newImage(images []inventory.Image, namespace, name string, since time.Time) (image inventory.Image, ok bool) {
	i := slices.IndexFunc(images, func(i inventory.Image) bool { return i.Namespace == namespace && imagelock.Matcher(i.Names)(name) })
	if i < 0 {
		return image, false
	}
	image = images[i]
	return image, !image.CreatedAt.Before(since) && !image.Pinned && len(image.Users) == 0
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
	image, ok, err := p.newImage(ctx, name, since)
	if !ok {
		return 0, err
	}
	size := image.Exclusive.On(f.Device.String())
	if on.Inodes() {
		return size.Inodes, nil
	}
	return size.Bytes, nil
}

// Remove implements [pullroom.NewImages]. The image's lock is still that of its own pull. So another pod may have been told
// that it is present; creating that pod's container then fails once, and the kubelet pulls it.
func (p *Pulls) Remove(ctx context.Context, name string, since time.Time) (bool, error) {
	p.removing.Lock()
	defer p.removing.Unlock()
	image, ok, err := p.newImage(ctx, name, since)
	if !ok || !p.acts() {
		return err == nil && image.Names == nil, err
	}
	facts, records, err := p.store.ImageWithRecords(ctx, image.Names)
	older := func(r inventory.Record) bool { return r.CreatedAt.Before(since) }
	if err != nil || len(records) == 0 || facts.Pinned || len(facts.Users) > 0 || slices.ContainsFunc(records, older) {
		return false, err
	}
	err = p.store.RemoveImage(ctx, records, true)
	return err == nil, err
}
