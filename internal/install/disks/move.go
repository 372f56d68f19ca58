package disks

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/cleave-cri/cleave/internal/install/disks/metadb"
	"github.com/cleave-cri/cleave/internal/lib/statefile"
	"github.com/cleave-cri/cleave/snapshot/split"
)

// Copy copies the images to a layout's disks while containerd runs. The node goes on as it is. After an interruption it
// continues where it was.
func (n Node) Copy(ctx context.Context, l Layout) error {
	var t transfer
	err := n.locked(ctx, func(s *state) (err error) {
		if s.Current == nil {
			t, err = n.claim(s, &l)
		}
		return err
	})
	if err != nil || t.mirrors == nil {
		return err
	}
	// Without the lock, which would keep containerd from restarting meanwhile. Nothing else writes there before [Node.Want].
	return n.copy(ctx, t, false)
}

// claim makes a layout's folders ours, and returns the transfer to them.
func (n Node) claim(s *state, l *Layout) (transfer, error) {
	if err := l.present(); err != nil {
		return transfer{}, err
	}
	inherits, err := l.inherits(s)
	if err != nil {
		return transfer{}, err
	}
	if s.ID == "" || s.Inherits != inherits {
		s.ID, s.Inherits = rand.Text(), inherits
	}
	s.remember(*l)
	if err := n.save(s); err != nil {
		return transfer{}, err
	}
	for holds, d := range l.disks() {
		if inherits && holds != holdsContainers {
			continue
		}
		if err := d.mark(marker{Holds: holds, ID: s.ID}); err != nil {
			return transfer{}, err
		}
	}
	return forward(*l, inherits)
}

// Want has the next start of containerd move to a layout.
func (n Node) Want(ctx context.Context, l Layout) error {
	return n.locked(ctx, func(s *state) error {
		if s.Wanted = s.Current; s.Wanted == nil {
			l.Images.Lost, l.Containers.Lost = false, false
			s.Wanted = &l
		}
		return n.save(s)
	})
}

// Cancel keeps the next start of containerd from moving anything.
func (n Node) Cancel(ctx context.Context) error {
	return n.locked(ctx, func(s *state) error {
		s.Wanted = s.Current
		return n.save(s)
	})
}

// WantBack copies the images back while containerd runs, and has its next start move to its own root.
func (n Node) WantBack(ctx context.Context) error {
	var t transfer
	err := n.locked(ctx, func(s *state) (err error) {
		if s.Current == nil {
			return nil
		}
		if s.Settled = false; s.Current.present() == nil { // otherwise containerd does not start, and says why
			t, err = n.backward(*s.Current)
		}
		return errors.Join(err, n.save(s))
	})
	if err == nil && t.mirrors != nil {
		err = n.copy(ctx, t, false)
	}
	if err != nil {
		return err
	}
	return n.locked(ctx, func(s *state) error {
		s.Wanted = nil
		return n.save(s)
	})
}

// moveIn completes the copy on the wanted disks, and makes it the current one. Until then it changes nothing that containerd
// needs in its own root.
func (n Node) moveIn(ctx context.Context, s *state) error {
	t, err := n.claim(s, s.Wanted)
	if err != nil {
		return err
	}
	l := *s.Wanted
	fmt.Fprintln(n.Out, "moving containerd's files to", l.Images.Folder)
	if s.Inherits {
		if err := l.mayInherit(); err != nil {
			return err
		}
	}
	if err := n.copy(ctx, t, true); err != nil {
		return err
	}
	if s.Inherits {
		err = l.inherit(ctx)
	} else if l.Split() {
		err = l.takeOver(ctx)
	}
	if err != nil {
		return err
	}
	if err := errors.Join(noteBoot(n.oldNote()), l.markAll(s.ID, true)); err != nil {
		return err
	}
	for at, left := range s.Leftovers {
		if l.Split() && left.Store == storeWhole && left.Database == l.Database { // this layout has taken it over
			s.Leftovers[at].Store = ""
		}
	}
	*s = state{Wanted: &l, Current: &l, ID: s.ID, Importing: l.Split(), Leftovers: s.Leftovers}
	return n.save(s)
}

// inherit joins the node's records with those of the images on its new disk.
func (l Layout) inherit(ctx context.Context) error {
	if err := l.renewRoots(ctx); err != nil {
		return err
	}
	var layers map[string]string
	if !l.Split() { // the split snapshotter gets them after the move
		var err error
		if layers, err = l.joinLayers(ctx); err != nil {
			return err
		}
	}
	return metadb.Update(l.movedMainDatabase(), func(db metadb.DB) error {
		return errors.Join(db.ForgetContainers(l.Namespace, ""), l.forgetLostSnapshots(db), db.Merge(l.mainDatabase(), l.snapshotter()),
			db.ForgetContainers(l.Namespace, l.snapshotter()), db.MergeLayers(l.mainDatabase(), l.Namespace, overlay, layers))
	})
}

// takeOver keeps what the split snapshotter has on this node, as far as that is whole. Usually it has nothing yet.
func (l Layout) takeOver(ctx context.Context) error {
	if err := os.MkdirAll(filepath.Dir(l.store().Database), 0o700); err != nil {
		return err
	}
	if whole, err := split.Accept(ctx, l.store()); err != nil || whole {
		return err
	}
	if running, err := runsOn(l.layersFolder()); err != nil || running {
		return errors.Join(err, errRunning(l))
	}
	if err := l.renewRoots(ctx); err != nil {
		return err
	}
	return metadb.Update(l.movedMainDatabase(), func(db metadb.DB) error {
		return errors.Join(db.ForgetContainers(l.Namespace, l.snapshotter()), l.forgetLostSnapshots(db))
	})
}

// freeTargets frees them for the mounts. What running containers have mounted of them is not affected.
func (l Layout) freeTargets() error {
	for _, p := range l.parts() {
		if exists(p.old()) || p.isMounted() {
			continue
		}
		if err := errors.Join(os.MkdirAll(p.target, 0o700), os.Rename(p.target, p.old()), statefile.SyncDir(filepath.Dir(p.target))); err != nil {
			return err
		}
	}
	return nil
}

// moveOut is [Node.moveIn] for the way back.
func (n Node) moveOut(ctx context.Context, s *state) error {
	l := *s.Current
	fmt.Fprintln(n.Out, "moving containerd's files back to", l.Root)
	if err := n.copyBack(ctx, l); err != nil {
		return err
	}
	if err := noteBoot(l.Images.path(bootName)); err != nil {
		return err
	}
	return n.commitBack(s, l)
}

// copyBack completes the copies beside the mounts, while containerd is stopped.
func (n Node) copyBack(ctx context.Context, l Layout) error {
	t, err := n.backward(l)
	if err != nil {
		return err
	}
	return n.copy(ctx, t, true)
}

// commitBack makes those copies the ones that count.
func (n Node) commitBack(s *state, l Layout) error {
	if err := l.markAll(s.ID, false); err != nil {
		return err
	}
	s.Current, s.Abandoning, s.Leaving = nil, nil, &l
	return n.save(s)
}

// leave puts the folders that have moved back in the place of the mounts.
func (n Node) leave(s *state) error {
	for _, p := range s.Leaving.parts() {
		if !exists(p.old()) {
			continue
		}
		if err := p.unmount(); err != nil {
			return err
		}
		// It is empty, unless a containerd was started without the mounts.
		if os.Remove(p.target) != nil && exists(p.target) {
			if err := os.Rename(p.target, p.target+".unused-"+s.ID); err != nil {
				return err
			}
		}
		if err := errors.Join(os.Rename(p.old(), p.target), statefile.SyncDir(filepath.Dir(p.target))); err != nil {
			return err
		}
	}
	if err := s.Leaving.unpinRoot(); err != nil {
		return err
	}
	switch left := s.remember(*s.Leaving); {
	case !left.Split():
	case left.Images.Lost || left.Containers.Lost:
		left.Store = storeAbandoned
	default:
		left.Store = storeWhole
	}
	// A later move then takes a lost disk, or a copy of one, for another install's, and keeps its images.
	s.Leaving, s.ID = nil, ""
	return n.save(s)
}
