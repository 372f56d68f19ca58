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
	"strings"
	"time"

	continuity "github.com/containerd/continuity/fs"

	"github.com/cleave-cri/cleave/snapshot/ondisk"
)

// A treatment is what a move does with an entry of a folder.
type treatment int

const (
	// skipped entries are left behind.
	skipped treatment = iota
	// descended folders have entries that are treated one by one.
	descended
	// immutable entries are copied once, while containerd runs.
	immutable
	// mutable entries are small, and are copied while containerd is stopped.
	mutable
	// linked entries stay where they are, because a container may be writing there. The copy gets a symlink.
	linked
)

// A rule returns the treatment of the entry at a relative path, and the usage of a folder that is copied.
type rule func(path string) (treatment, Size)

// Size is an amount of data.
type Size struct{ Bytes, Inodes int64 }

func (s *Size) add(more Size) { s.Bytes, s.Inodes = s.Bytes+more.Bytes, s.Inodes+more.Inodes }

// ruleFor returns the rule for a part whose files are in a folder.
func ruleFor(name, folder string) (rule, error) {
	switch name {
	case contentFolder:
		return contentRule, nil
	case criFolder, taskFolder:
		return criRule, nil
	case overlayFolder:
		all, err := ondisk.Snapshots(filepath.Join(folder, "metadata.db"))
		return overlayRule(all), err
	}
	return databaseRule, nil
}

func depth(path string) int { return strings.Count(path, "/") + 1 }

// contentRule leaves unfinished downloads behind: they end with containerd.
func contentRule(path string) (treatment, Size) {
	switch {
	case path == "ingest":
		return skipped, Size{}
	case depth(path) < 3: // blobs/sha256
		return descended, Size{}
	}
	return immutable, Size{}
}

func criRule(path string) (treatment, Size) {
	switch {
	case depth(path) < 3, filepath.Base(path) == "volumes": // containers/ID, or namespace/ID
		return descended, Size{}
	case depth(path) > 3: // a volume
		return linked, Size{}
	}
	return mutable, Size{}
}

// databaseRule leaves out what the split snapshotter makes anew.
func databaseRule(path string) (treatment, Size) {
	if ext := filepath.Ext(path); ext == ".lock" || ext == ".ballast" {
		return skipped, Size{}
	}
	return mutable, Size{}
}

func overlayRule(all map[string]ondisk.Snapshot) rule {
	byPath := map[string]ondisk.Snapshot{}
	for _, s := range all {
		byPath[filepath.Join("snapshots", s.ID)] = s
	}
	return func(path string) (treatment, Size) {
		switch s, known := byPath[path]; {
		case path == "snapshots":
			return descended, Size{}
		case depth(path) == 1:
			return mutable, Size{}
		case !known:
			return skipped, Size{}
		case s.Committed:
			return immutable, Size{s.Bytes, s.Inodes}
		}
		return linked, Size{}
	}
}

// A mirror is a folder that is to become a copy of another.
type mirror struct {
	from, to string
	// stays is the path that from has after the move, for links.
	stays string
	rule  rule
	// adds says that to keeps the entries that from lacks.
	adds bool
}

// A task changes one entry of a mirror.
type task struct {
	// do is skipped for a deletion.
	do       treatment
	from, to string
	size     Size
}

// plan lists what makes the mirror a copy, folders before their entries. It changes nothing. Unless it is the last pass,
// it leaves out what may still change.
func (m mirror) plan(last bool) (tasks []task, err error) {
	err = m.planFolder("", last, &tasks)
	return tasks, err
}

// entries lists a folder, which may be missing.
func entries(dir string) (map[string]fs.FileInfo, error) {
	list, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	all := map[string]fs.FileInfo{}
	for _, e := range list {
		switch info, err := e.Info(); {
		case err == nil:
			all[e.Name()] = info
		case !errors.Is(err, fs.ErrNotExist):
			return nil, err
		}
	}
	return all, err
}

func (m mirror) planFolder(dir string, last bool, tasks *[]task) error {
	sources, errFrom := entries(filepath.Join(m.from, dir))
	copies, errTo := entries(filepath.Join(m.to, dir))
	if err := errors.Join(errFrom, errTo); err != nil {
		return err
	}
	for name := range copies {
		if sources[name] == nil && (!m.adds || strings.HasSuffix(name, temporarySuffix)) {
			*tasks = append(*tasks, task{to: filepath.Join(m.to, dir, name)})
		}
	}
	for name, source := range sources {
		path, there := filepath.Join(dir, name), copies[name]
		t := task{from: filepath.Join(m.from, path), to: filepath.Join(m.to, path)}
		if t.do, t.size = m.rule(path); source.Mode().IsRegular() {
			t.size = Size{source.Size(), 1}
		}
		link, _ := os.Readlink(t.from) //nolint:errcheck // then it is no link
		switch {
		case link == t.to: // an earlier move the other way has left it there
			continue
		case t.do == skipped || strings.HasSuffix(name, temporarySuffix):
			if t.do = skipped; there == nil || m.adds {
				continue
			}
		case link != "":
			t.do, t.from = linked, link
		case t.do == linked:
			t.from = filepath.Join(m.stays, path)
		case t.do == descended && !source.IsDir():
			t.do = mutable
		case t.do == immutable && there != nil && (m.adds || isCopy(there, source)):
			continue
		}
		if last || t.do != mutable && t.do != linked {
			*tasks = append(*tasks, t)
		}
		if t.do == descended {
			if err := m.planFolder(path, last, tasks); err != nil {
				return err
			}
		}
	}
	return nil
}

// isCopy tells a copy from a snapshot that has the same number in another database.
func isCopy(there, source fs.FileInfo) bool {
	return there.Mode().Type() == source.Mode().Type() && there.ModTime().Unix() == source.ModTime().Unix()
}

// temporarySuffix marks an entry that is being copied or deleted. So an entry under its own name is always whole.
const temporarySuffix = ".cleave-part"

// discard deletes an entry, if there is one.
func discard(ctx context.Context, path string) error {
	temporary := strings.TrimSuffix(path, temporarySuffix) + temporarySuffix
	if err := removeTree(ctx, temporary); err != nil || temporary == path {
		return err
	}
	if err := os.Rename(path, temporary); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return removeTree(ctx, temporary)
}

func (t task) run(ctx context.Context) error {
	if t.do == descended {
		info, err := os.Stat(t.from)
		if err != nil {
			return err
		}
		return os.MkdirAll(t.to, info.Mode().Perm())
	}
	if err := discard(ctx, t.to); err != nil || t.do == skipped {
		return err
	}
	if t.do == linked {
		return os.Symlink(t.from, t.to)
	}
	temporary := t.to + temporarySuffix
	if err := copyTree(temporary, t.from); err != nil {
		return errors.Join(fmt.Errorf("copy %s to %s: %w", t.from, t.to, err), removeTree(ctx, temporary))
	}
	return os.Rename(temporary, t.to)
}

// copyTree keeps owners, modes, times, hard links, devices and extended attributes, which overlayfs uses for deleted folders.
func copyTree(to, from string) error {
	info, err := os.Stat(from)
	switch {
	case err != nil:
		return err
	case !info.IsDir():
		return cmp.Or(continuity.CopyFile(to, from), os.Chmod(to, info.Mode().Perm()), os.Chtimes(to, info.ModTime(), info.ModTime()))
	}
	if err := continuity.CopyDir(to, from); err != nil {
		return err
	}
	// That has set the time of a folder before filling it. Caches of fonts and modules go by these times.
	return filepath.WalkDir(from, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.IsDir() {
			return err
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		return os.Chtimes(to+strings.TrimPrefix(path, from), time.Time{}, info.ModTime())
	})
}

// sizeOf is how much tasks write.
func sizeOf(tasks []task) (sum Size) {
	for _, t := range slices.DeleteFunc(slices.Clone(tasks), func(t task) bool { return t.do != immutable && t.do != mutable }) {
		sum.add(t.size)
	}
	return sum
}
