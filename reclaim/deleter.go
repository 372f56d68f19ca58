package reclaim

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/cleave-cri/cleave/fsstats/blocks"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

const (
	// fullBytes is the available space below which containerd's next write may fail.
	fullBytes = 16 << 20
	// stepBytes is how much is freed from blobs before the next attempt.
	stepBytes = 8 << 20
	// mostSteps is how often in a row that is done in vain. The filesystem's snapshots may be holding the data.
	mostSteps = 5
)

// NoSpace says that an error may come from a full disk. containerd's API has only texts for that, and its garbage
// collector gives no cause (plugins/gc/scheduler.go).
func NoSpace(err error) bool {
	texts := []string{syscall.ENOSPC.Error(), syscall.EDQUOT.Error(), "gc failed"}
	return errors.Is(err, errStranded) || err != nil && slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(err.Error(), text) })
}

// Deleter deletes the garbage of one survey, also from a full disk. containerd frees an image's space only after it has
// written the deletion, the garbage collection and the snapshotter's database, and each of these may need new blocks.
// Only Delete is safe for concurrent use.
type Deleter struct {
	r *Reclaimer
	// full says that containerd's disk has been full, and that its files are known.
	full atomic.Bool
	// picture is nil if something was deleted since it was read.
	picture *inventory.Picture
	// unlinked are the blobs that have lost their file and still have a record. A pull would take them for present.
	unlinked []inventory.SpareBlob
	steps    int
	// notRestored ends all borrowing.
	notRestored error
	// aborted counts the downloads that were tried, by the ID of their garbage.
	aborted map[string]int
}

// Deleter returns one for a prune that begins now.
func (r *Reclaimer) Deleter() *Deleter {
	d := &Deleter{r: r, aborted: map[string]int{}}
	if r.Files.Store != nil {
		on, err := r.Node.FilesystemOf(r.Files.Root)
		d.reserve(err == nil && on.AvailableBytes < fullBytes)
	}
	return d
}

// reserve secures free space for the databases before another writer takes it, once the disk has been full.
func (d *Deleter) reserve(full bool) {
	if d.r.Files.Store != nil && (full || d.full.Load()) {
		d.full.Store(true)
		d.r.Files.reserve()
	}
}

// Delete is [Garbage.Delete].
func (d *Deleter) Delete(ctx context.Context, g Garbage) error {
	err := g.Delete(ctx)
	d.reserve(NoSpace(err))
	return err
}

// Force is Delete, but while containerd lacks space it deletes some of the item's files itself, and tries again. Such a
// failure comes after the second look, so the item has just passed that.
func (d *Deleter) Force(ctx context.Context, g Garbage) error {
	return d.retry(ctx, func(ctx context.Context) error { return g.remove(ctx) }, func(ctx context.Context) bool {
		if o := g.Object; o.Lease != "" { // the proof that its pull has ended goes with its downloads
			g.remove = func(ctx context.Context) error { return d.r.StoreOf(o.Namespace).DeleteLease(ctx, o.Lease) }
		}
		return d.freeFiles(ctx, g) || d.freeBlobs(ctx, g.Object)
	})
}

// Collect has containerd free the space of what was deleted, and returns when that is done.
func (d *Deleter) Collect(ctx context.Context, deleted []Garbage) (err error) {
	if slices.ContainsFunc(deleted, func(g Garbage) bool { return g.Object.Namespace != "" }) {
		err = d.retry(ctx, func(ctx context.Context) error {
			if err := d.r.Images.Store.Collect(ctx); err != nil || !d.full.Load() {
				return err
			}
			return d.r.removeStranded(ctx)
		}, func(ctx context.Context) bool {
			return slices.ContainsFunc(deleted, func(g Garbage) bool { return d.freeFiles(ctx, g) }) || d.freeBlobs(ctx, inventory.Ref{})
		})
	}
	if len(d.unlinked) > 0 {
		err = errors.Join(err, fmt.Errorf("delete the records of compressed layers whose files were deleted: %w", syscall.ENOSPC))
	}
	return errors.Join(err, d.notRestored)
}

// retry calls do until it has had enough space, or free finds no more. When ctx ends it frees no more.
func (d *Deleter) retry(ctx context.Context, do func(context.Context) error, free func(context.Context) bool) error {
	lasting, cancel := context.WithTimeout(context.WithoutCancel(ctx), deleteTimeout)
	defer cancel()
	for borrowed := false; ; borrowed = true { // borrowing deletes nothing, so it is first tried alone
		err := do(lasting)
		if d.reserve(NoSpace(err)); err == nil {
			d.picture, d.steps = nil, 0
			d.deleteRecords(lasting)
		}
		if !NoSpace(err) || !d.full.Load() || ctx.Err() != nil || borrowed && !free(lasting) {
			return err
		}
		d.reserve(true)
		d.borrow()
		d.deleteRecords(lasting)
	}
}

// borrow gives the databases blocks of the filesystem's emergency reserve. With discard_unpacked_layers that is the only
// way: an image then has no spare files.
func (d *Deleter) borrow() {
	if d.notRestored == nil {
		d.notRestored = d.r.withReserve(func(lender blocks.Filesystem) error { return lender.Borrow(d.r.Files.reserve) })
	}
}

// RestoreReserve gives containerd's filesystem back what a prune that was killed has borrowed of its emergency reserve.
func (r *Reclaimer) RestoreReserve() error { return r.withReserve(blocks.Filesystem.Repay) }

// withReserve calls do with containerd's filesystem. It fails only if that leaves the reserve halved.
func (r *Reclaimer) withReserve(do func(blocks.Filesystem) error) error {
	if r.Files.Store == nil {
		return nil
	}
	on, err := r.Node.FilesystemOf(r.Files.Root)
	if err != nil {
		return nil
	}
	lender, err := blocks.Open(r.Files.Root, on.Type)
	if err != nil {
		return nil
	}
	defer lender.Close()
	if err := do(lender); errors.Is(err, blocks.ErrNotRestored) {
		return err
	}
	return nil
}

// deleteRecords leaves the images of unlinked blobs as containerd's discard_unpacked_layers would.
func (d *Deleter) deleteRecords(ctx context.Context) {
	for len(d.unlinked) > 0 && d.r.StoreOf(d.unlinked[0].Namespace).DeleteBlob(ctx, d.unlinked[0].Digest) == nil {
		d.unlinked = d.unlinked[1:]
	}
}

// freeFiles deletes a download of a broken pull, or empties the writable layer of a container. It says whether that may
// have freed anything.
func (d *Deleter) freeFiles(ctx context.Context, g Garbage) bool {
	if i := d.aborted[g.ID]; i < len(g.downloads) {
		d.aborted[g.ID]++
		// containerd deletes the files before it writes its database (core/metadata/content.go: Abort).
		err := d.r.StoreOf(g.Object.Namespace).AbortDownload(ctx, g.downloads[i].Ref, g.downloads[i].UpdatedAt)
		return err == nil || NoSpace(err)
	}
	upper := d.r.Files.Upper(g.Object.Container)
	if upper == "" {
		return false
	}
	freed, err := emptyLayer(upper)
	return freed && err == nil
}

// read renews the picture, and says whether it could.
func (d *Deleter) read(ctx context.Context) bool {
	d.r.Store.Forget(ctx)
	picture, err := d.r.Store.Picture(ctx, 0, nil)
	d.picture = picture
	return err == nil
}

// freeBlobs unlinks some of [inventory.Picture.SpareBlobs], and says whether there were any.
func (d *Deleter) freeBlobs(ctx context.Context, of inventory.Ref) bool {
	if d.steps >= mostSteps || d.picture == nil && !d.read(ctx) {
		return false
	}
	// Two readings have to agree: one is many calls, between which a blob can pass from a lease to an image.
	first := d.picture.SpareBlobs(of)
	if len(first) == 0 || !d.read(ctx) {
		return false
	}
	folder, freed := filepath.Join(d.r.Files.ContentRoot, "blobs"), int64(0)
	for _, b := range d.picture.SpareBlobs(of) {
		name := strings.Replace(b.Digest, ":", "/", 1)
		if freed < stepBytes && slices.Contains(first, b) && ifUnused(filepath.Join(folder, name), func() error { return removeIn(folder, name) }) == nil {
			d.unlinked, freed = append(d.unlinked, b), freed+b.Bytes
		}
	}
	if freed > 0 {
		d.steps++
	}
	return freed > 0
}
