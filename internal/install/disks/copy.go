package disks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/snapshot/split/boltfile"
	"github.com/cleave-cri/cleave/snapshot/split/fence"
)

const (
	// copiesAtOnce keeps a disk busy without starving the pods.
	copiesAtOnce = 2
	// progressEvery is the time between two lines of progress.
	progressEvery = 3 * time.Second
)

// A transfer is the copies that a move makes.
type transfer struct {
	mirrors []mirror
	// note is the file that has the boot in which the copies were made. They are synced only at the end, so those of an
	// earlier boot may have lost data.
	note string
}

// bootName is the name of [transfer.note].
const bootName = "cleave-boot"

// forward is the transfer to a layout. If its image disk has images already, those stay.
func forward(l Layout, inherits bool) (t transfer, _ error) {
	t.note = l.Images.path(bootName)
	for _, p := range l.parts() {
		if inherits && !slices.Contains([]string{contentFolder, criFolder, taskFolder}, p.name) {
			continue
		}
		r, err := ruleFor(p.name, p.target)
		if err != nil {
			return t, err
		}
		t.mirrors = append(t.mirrors, mirror{from: p.target, to: p.source, stays: p.old(), rule: r, adds: inherits && p.name == contentFolder})
	}
	if l.Split() || inherits {
		database := l.Database
		if inherits {
			database = l.movedDatabases()[l.snapshotter()]
		}
		m, err := staging(l, database)
		if err != nil {
			return t, err
		}
		t.mirrors = append(t.mirrors, m)
	}
	return t, nil
}

// backward is the transfer from a layout to containerd's root.
func (n Node) backward(l Layout) (t transfer, _ error) {
	t.note = n.oldNote()
	for _, p := range l.parts() {
		r, err := ruleFor(p.name, p.source)
		if err != nil {
			return t, err
		}
		t.mirrors = append(t.mirrors, mirror{from: p.source, to: p.old(), stays: p.source, rule: r})
	}
	return t, nil
}

// oldNote is the [transfer.note] of the old folders.
func (n Node) oldNote() string { return filepath.Join(filepath.Dir(n.statePath()), bootName) }

// ofThisBoot reports whether a note was written since the boot.
func ofThisBoot(note string) (bool, error) {
	boot, err := fence.Kernel().ReadBootID()
	noted, errNote := os.ReadFile(note)
	if errors.Is(errNote, fs.ErrNotExist) {
		return false, err
	}
	return string(noted) == boot, errors.Join(err, errNote)
}

func noteBoot(note string) error {
	boot, err := fence.Kernel().ReadBootID()
	if err != nil {
		return err
	}
	return os.WriteFile(note, []byte(boot), 0o600)
}

func (t transfer) plan(last bool) (all []task, _ error) {
	for _, m := range t.mirrors {
		tasks, err := m.plan(last)
		if err != nil {
			return nil, err
		}
		all = append(all, tasks...)
	}
	return all, nil
}

// begin makes the folders, and deletes the copies of an earlier boot. No container runs on those.
func (t transfer) begin(ctx context.Context) error {
	trusted, err := ofThisBoot(t.note)
	if err != nil {
		return err
	}
	for _, m := range t.mirrors {
		if err := makeLike(m.to, m.from); err != nil {
			return err
		}
		if trusted {
			continue
		}
		if err := m.dropCopies(ctx); err != nil {
			return err
		}
	}
	return noteBoot(t.note)
}

// makeLike creates a folder with the mode of another, if that exists.
func makeLike(dir, model string) error {
	mode := fs.FileMode(0o700)
	if info, err := os.Stat(model); err == nil {
		mode = info.Mode().Perm()
	}
	if err := os.MkdirAll(dir, mode); err != nil {
		return err
	}
	if name := filepath.Base(dir); name != metadataFolder && name != databaseFolder {
		return nil
	}
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(boltfile.OverwriteInPlace(f), f.Close()) // new files inherit it
}

// dropCopies deletes the mirror's immutable entries. One that adds loses only those that its source has too.
func (m mirror) dropCopies(ctx context.Context) error {
	rule, adds := m.rule, m.adds
	m.adds, m.rule = false, func(path string) (treatment, Size) {
		do, size := rule(path)
		if do == immutable {
			do = skipped
		}
		return do, size
	}
	tasks, err := m.plan(false)
	for _, t := range tasks {
		if err == nil && t.do == skipped && (!adds || t.from != "") {
			err = t.run(ctx)
		}
	}
	return err
}

// copy brings the copies up to date, and syncs them. Before the last pass containerd runs, and may delete what is being copied.
func (n Node) copy(ctx context.Context, t transfer, last bool) error {
	if err := t.begin(ctx); err != nil {
		return err
	}
	all, err := t.plan(last)
	if err != nil {
		return err
	}
	total := sizeOf(all)
	var copied atomic.Int64
	run := func(ctx context.Context, t task) error {
		err := t.run(ctx)
		if !last && errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		copied.Add(sizeOf([]task{t}).Bytes)
		return err
	}
	var progress sync.WaitGroup
	defer progress.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	progress.Go(func() {
		for wait.For(ctx, progressEvery, nil) {
			fmt.Fprintf(n.Out, "  copied %s of %s\n", termtext.Bytes(uint64(copied.Load())), termtext.Bytes(uint64(total.Bytes)))
		}
	})
	for _, t := range all {
		if t.do != immutable {
			if err := run(ctx, t); err != nil {
				return err
			}
		}
	}
	copies, copying := errgroup.WithContext(ctx)
	copies.SetLimit(copiesAtOnce)
	for _, t := range all {
		if t.do == immutable && copying.Err() == nil {
			copies.Go(func() error { return run(copying, t) })
		}
	}
	if err := cmp.Or(copies.Wait(), ctx.Err()); err != nil {
		return err
	}
	for _, m := range t.mirrors {
		if err := syncFilesystem(m.to); err != nil {
			return err
		}
	}
	return nil
}
