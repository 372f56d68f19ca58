package disks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/moby/sys/atomicwriter"

	"github.com/cleave-cri/cleave/internal/install/disks/metadb"
	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/snapshot/split"
	"github.com/cleave-cri/cleave/snapshot/split/boltfile"
)

// problemFile is the usual [Node.Problem].
const problemFile = "/run/cleave/disks-problem"

func (n Node) problemPath() string { return cmp.Or(n.Problem, problemFile) }

// Attach brings the disks into the wanted layout, before containerd or the split snapshotter starts. It completes a move,
// renews what was lost, and mounts the folders. While containerd runs it does nothing. After an error containerd must not
// start.
func (n Node) Attach(ctx context.Context) error {
	err := n.locked(ctx, func(s *state) error {
		l := cmp.Or(s.Leaving, s.Current, s.Wanted)
		if l == nil {
			return nil
		}
		if running, err := inUse(l.mainDatabase()); err != nil || running {
			return err
		}
		err := n.attach(ctx, s)
		if errors.Is(err, boltfile.ErrDamaged) && s.Current != nil {
			err = fmt.Errorf("a database of images and containers is damaged. To start again without them, run `%s && systemctl reboot`. The error was: %w", l.forget(), err)
		}
		return err
	})
	if err != nil {
		path := n.problemPath()
		return errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o755), atomicwriter.WriteFile(path, []byte(err.Error()), 0o644))
	}
	if err := n.endFailure(ctx); err != nil { // no reason to keep containerd from starting
		fmt.Fprintf(n.Out, "the disks are back, but starting what needs them failed: %v. It is tried again when containerd starts\n", err)
	}
	return nil
}

// endFailure ends the failure of an earlier [Node.Attach], if there was one. The problem's file is emptied first, and deleted
// last: systemd ends this process whenever containerd restarts, and the next one then has to finish the work.
func (n Node) endFailure(ctx context.Context) error {
	path := n.problemPath()
	err := os.Truncate(path, 0)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if n.StartDependents != nil {
		if err := n.StartDependents(ctx); err != nil {
			return err
		}
	}
	return removeTree(ctx, path)
}

// forget is the command that deletes the databases, after which the layout is renewed like an empty disk.
func (l Layout) forget() string {
	command := "rm -f " + shell.Quote(l.movedMainDatabase())
	for _, database := range slices.Sorted(maps.Values(l.movedDatabases())) {
		command += " " + shell.Quote(database)
	}
	return command
}

// Failure says why containerd can't start, with the remedy; empty if the disks are not the reason.
func (n Node) Failure() string {
	if !exists(n.statePath()) {
		return ""
	}
	text, _ := os.ReadFile(n.problemPath()) //nolint:errcheck // then there is none
	return string(text)
}

func (n Node) attach(ctx context.Context, s *state) error {
	if s.Abandoning != nil { // its records may be half deleted, also if the disk is back
		return errors.New("an uninstall that gives up a disk is unfinished: run `cleave uninstall --yes --without-disk` again")
	}
	if s.Leaving != nil {
		if err := n.leave(s); err != nil {
			return err
		}
	}
	if s.Current == nil && s.Wanted != nil {
		if err := n.stopSnapshotter(ctx, *s.Wanted); err != nil {
			return err
		}
		if err := n.moveIn(ctx, s); errors.Is(err, ErrNotMounted) {
			return err
		} else if err != nil {
			return fmt.Errorf("move containerd's files to %s: %w. It is tried again; `cleave install --yes --revert` gives an unfinished install up", s.Wanted.Images.Folder, err)
		}
	}
	if s.Current == nil {
		return nil
	}
	if err := n.mount(ctx, s); err != nil {
		return err
	}
	if s.Wanted != nil {
		return n.importLayers(ctx, s)
	}
	if err := n.stopSnapshotter(ctx, *s.Current); err != nil {
		return err
	}
	if err := n.moveOut(ctx, s); err != nil {
		return err
	}
	return n.leave(s)
}

// stopSnapshotter ends a running split snapshotter. If systemd starts it again, its own [Node.Attach] waits for this one.
func (n Node) stopSnapshotter(ctx context.Context, l Layout) error {
	if !l.Split() {
		return nil
	}
	if running, err := inUse(l.Database + ".lock"); err != nil || !running {
		return err
	}
	return n.StopSnapshotter(ctx)
}

// mount mounts the current layout, after renewing it if a disk is not the one that it was.
func (n Node) mount(ctx context.Context, s *state) error {
	l := *s.Current
	if err := l.present(); err != nil {
		return errors.Join(err, l.detachFromAbsentDisks())
	}
	own, err := l.belongsTo(s.ID)
	if err == nil && own {
		own, err = l.hasDatabases()
	}
	if err != nil {
		return err
	}
	if !own || len(slices.DeleteFunc(l.parts(), part.isMounted)) > 0 {
		if err := n.verify(ctx, s, l, own); err != nil {
			return err
		}
	}
	if !s.Settled {
		if err := l.freeTargets(); err != nil {
			return err
		}
	}
	if err := l.pinRoot(); err != nil {
		return err
	}
	for _, p := range slices.DeleteFunc(l.parts(), part.isMounted) {
		if err := p.mount(); err != nil {
			return err
		}
	}
	if s.Settled {
		if err := n.fitRecords(ctx, l); err != nil { // they fit, unless someone has replaced a database
			fmt.Fprintln(n.Out, "containerd's records were not compared with the split snapshotter's:", err)
		}
	}
	if err := reserve(l.mainDatabase()); errors.Is(err, syscall.EROFS) {
		return fmt.Errorf("the disk of %s is read-only: see `dmesg`, mount it or an empty one for writing, and run `systemctl reboot`", l.Images.Folder)
	} else if err != nil { // as on a full disk, where the earlier reserve is what containerd lives on
		fmt.Fprintf(n.Out, "no room was reserved for %s: %v\n", l.mainDatabase(), err)
	}
	return nil
}

// hasDatabases reports whether those of containerd itself are there. With a damaged one it would start, but run no pod.
func (l Layout) hasDatabases() (bool, error) {
	err := metadb.Check(l.movedMainDatabase())
	if !l.Split() {
		err = errors.Join(err, metadb.Check(l.movedDatabases()[overlay]))
	}
	return exists(l.movedMainDatabase()), err
}

// verify renews a layout unless its disks are the node's own, and still have what their databases say.
func (n Node) verify(ctx context.Context, s *state, l Layout, own bool) (err error) {
	if err := n.stopSnapshotter(ctx, l); err != nil {
		return err
	}
	for _, p := range l.parts() {
		own = own && exists(p.source)
	}
	if own && l.Split() {
		own, err = split.Accept(ctx, l.store())
	}
	if err != nil || own {
		return err
	}
	return n.renew(ctx, s, l)
}

// Detach ends the mounts from each disk that is no longer mounted itself, so that nothing keeps that disk busy. It does nothing
// while containerd runs, which would go on in empty folders, nor during [Node.Attach], which does the same.
func (n Node) Detach() (err error) {
	s, err := n.read()
	if err != nil || s.Current == nil {
		return err
	}
	lock, err := tryLock(filepath.Dir(n.statePath()))
	if lock == nil {
		return err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	if running, err := inUse(s.Current.mainDatabase()); err != nil || running {
		return err
	}
	return s.Current.detachFromAbsentDisks()
}

func (l Layout) detachFromAbsentDisks() (err error) {
	for holds, disk := range l.disks() {
		if _, absent := disk.mounted(holds, l.Root); !errors.Is(absent, ErrNotMounted) {
			continue
		}
		for _, p := range l.partsOn(func(d Disk) bool { return d == disk }) {
			err = errors.Join(err, p.unmount())
		}
	}
	return err
}
