package reclaim

import (
	"context"
	"errors"

	"github.com/cleave-cri/cleave/snapshot/inventory"
	"github.com/cleave-cri/cleave/snapshot/ondisk"
)

var errStranded = errors.New("containerd's snapshotter still has the layers of deleted images")

// stranded reads [ondisk.Store.Stranded] anew; zero if that fails.
func (r *Reclaimer) stranded() inventory.Figure {
	now, err := ondisk.Read(r.Files.Root, r.Namespace, func(ondisk.Container) string { return "" })
	if err != nil {
		return inventory.Figure{}
	}
	return now.Stranded
}

// strandedGarbage lists those layers, if two readings agree: during a garbage collection some are on their way out.
func (r *Reclaimer) strandedGarbage(context.Context) ([]Garbage, error) {
	if r.Files.Store == nil || r.Files.Stranded.Inodes == 0 || r.stranded() != r.Files.Stranded {
		return nil, nil
	}
	const name = "layers of deleted images"
	on, err := r.Node.FilesystemOf(ondisk.SnapshotterRoot(r.Files.Root, ondisk.Overlay))
	used := r.Files.Stranded
	used.Filesystem = on.Device.String()
	return []Garbage{{Kind: Leftovers, ID: name, Name: name, Files: map[string]inventory.Figure{name: used}, remove: r.removeStranded}}, err
}

// removeStranded has containerd delete them.
func (r *Reclaimer) removeStranded(ctx context.Context) error {
	if r.stranded().Inodes == 0 {
		return nil
	}
	if err := r.StoreOf(r.Namespace).Poke(ctx, ondisk.Overlay); err != nil {
		return err
	}
	// A layer that is being pulled is in one database a moment before it is in the other.
	if after := r.stranded(); after.Inodes > 0 && after == r.stranded() {
		return errStranded
	}
	return nil
}
