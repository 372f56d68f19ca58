package writes

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/walk"
)

// named is how many files or folders a Usage names.
const named = 3

// quickInodes is the most that a folder has which [MeasureActive] measures.
const quickInodes = 2000

// Item is a file, or the files of one writer in a folder.
type Item struct {
	Path          string
	Bytes, Inodes int64
}

// Usage is what some writers have.
type Usage struct {
	// Item has the sum, and the folder that holds all of it.
	Item
	// Largest says where most of it is: in a few files, else in a few folders, else in that folder.
	Largest []Item
	// Preallocated is the part of Bytes that lies past the ends of files.
	Preallocated int64
	// AddedBytes and AddedInodes are what containers are known to have added since the last measurement, before any
	// deletions. What a file had when its writer was found is no part of them, unless the file was new.
	AddedBytes, AddedInodes int64

	files, folders []Item
}

// Measure adds up the files whose writers are known, in the groups that group names. It forgets
// files that are gone. While [Disk.Root] leads nowhere, all keep their last figures.
func Measure[K comparable](ctx context.Context, f *Files, d Disk, group func(folder string, writers []Writer) K) (map[K]*Usage, error) {
	return measure(ctx, f, d, group, func(*folder) bool { return true })
}

// MeasureActive is a quick [Measure]: folders that are large, or were not seen to change, keep their last
// figures as long as they exist.
func MeasureActive[K comparable](ctx context.Context, f *Files, d Disk, group func(folder string, writers []Writer) K) (map[K]*Usage, error) {
	return measure(ctx, f, d, group, func(in *folder) bool { return in.active && in.inodes <= quickInodes })
}

func measure[K comparable](ctx context.Context, f *Files, d Disk, group func(string, []Writer) K, anew func(*folder) bool) (map[K]*Usage, error) {
	out := map[K]*Usage{}
	d.collectedAt = f.collectedAt
	add := func(dir string, ws []Writer, in *Usage) {
		key := group(dir, ws)
		if out[key] == nil {
			out[key] = &Usage{Item: Item{Path: dir}}
		}
		u := out[key]
		for !fsstats.Within(dir, u.Path) {
			u.Path = filepath.Dir(u.Path)
		}
		u.Bytes, u.Inodes, u.Preallocated = u.Bytes+in.Bytes, u.Inodes+in.Inodes, u.Preallocated+in.Preallocated
		u.AddedBytes, u.AddedInodes = u.AddedBytes+in.AddedBytes, u.AddedInodes+in.AddedInodes
		in.AddedBytes, in.AddedInodes = 0, 0 // its other figures may be used again
		u.files, u.folders = largest(u.files, in.files...), largest(u.folders, Item{dir, in.Bytes, in.Inodes})
	}
	if f.names = 0; f.added > 0 {
		f.findTrees(d)
	}
	for dir, in := range f.folders {
		var err error
		before := *in
		switch {
		case d.owned(dir):
			err = fs.ErrNotExist
		case anew(in):
			err = in.update(ctx, d, dir)
		default:
			_, err = os.Lstat(d.Root + dir)
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if err != nil && !d.reachable() {
			*in, err = before, nil
		}
		if errors.Is(err, fs.ErrNotExist) {
			delete(f.folders, dir)
		} else if err == nil {
			for _, s := range in.shares {
				add(s.dir, s.writers, s.usage)
			}
		}
		f.names += len(in.byName)
	}
	f.makeRoom()
	for _, u := range out {
		u.Largest = u.most()
	}
	return out, nil
}

// update measures the folder, and keeps the result.
func (in *folder) update(ctx context.Context, d Disk, dir string) error {
	bytes, inodes, began := in.bytes, in.inodes, time.Now()
	in.shares, in.inodes, in.inode = nil, 0, d.inodeOf(dir)
	err := in.measure(ctx, d, dir, func(dir string, ws []Writer, u *Usage) {
		in.shares, in.inodes = append(in.shares, share{dir, ws, u}), in.inodes+u.Inodes
	})
	if in.tree != nil && err == nil && in.written[""].After(in.at) {
		if u := in.shares[0].usage; !in.at.IsZero() {
			u.AddedBytes, u.AddedInodes = max(u.Bytes-bytes, 0), max(u.Inodes-inodes, 0)
		} else if root, ok := d.stat(dir); ok && in.isNew(d, root, writers{*in.tree}) {
			u.AddedBytes, u.AddedInodes = u.Bytes, u.Inodes
		}
	}
	if in.at = began; err != nil {
		in.at = time.Time{}
	}
	in.active = in.bytes != bytes || in.inodes != inodes
	return err
}

// measure passes the usage of each set of writers in the folder to add.
func (in *folder) measure(ctx context.Context, d Disk, dir string, add func(string, []Writer, *Usage)) error {
	if in.tree != nil {
		tree, err := walk.Measure(ctx, d.Root+dir, walk.Options{})
		if in.bytes = tree.Bytes; err == nil {
			add(dir, []Writer{*in.tree}, &Usage{Item: Item{Bytes: tree.Bytes, Inodes: tree.Inodes}, Preallocated: tree.Preallocated})
		}
		return err
	}
	shares, there := map[[mostWriters]Writer]*Usage{}, map[string]bool{}
	sizes, unnamed, skipped := map[fileID]int64{}, 0, false
	in.bytes = 0
	wanted := func(name string) bool {
		return len(in.writersOf(name)) > 0 || len(in.past) > 0 && in.past[shapeOf(name)].writers.known()
	}
	err := d.list(ctx, dir, wanted, func(e entry) {
		var key [mostWriters]Writer
		ws := in.writersOf(e.name)
		if len(in.past) > 0 && in.byName[e.name] == nil {
			if p, ok := in.past[shapeOf(e.name)]; ok && !e.changed.After(p.until) {
				ws = p.writers
			}
		}
		if len(ws) == 0 {
			return
		}
		if ws.inContainers() && in.byName[e.name] == nil && in.awaitsWriter(d, e) {
			skipped = true
			return
		}
		if copy(key[:], ws); shares[key] == nil {
			shares[key] = &Usage{}
		}
		u := shares[key]
		u.Bytes, u.Inodes, in.bytes = u.Bytes+e.bytes, u.Inodes+1, in.bytes+e.bytes
		u.Preallocated += e.preallocated
		if len(u.files) < named || e.bytes > u.files[named-1].Bytes {
			u.files = largest(u.files, Item{filepath.Join(dir, e.name), e.bytes, 1})
		}
		if in.byName[e.name] != nil {
			there[e.name] = true
		}
		if !ws.inContainers() {
			return
		}
		bytes, inodes := in.added(d, e, ws)
		if u.AddedBytes, u.AddedInodes = u.AddedBytes+bytes, u.AddedInodes+inodes; there[e.name] {
			sizes[e.id] = e.bytes
		} else if bytes > 0 && unnamed < mostUnnamed {
			sizes[e.id], unnamed = e.bytes, unnamed+1
		}
	})
	if in.sizes = sizes; err != nil {
		return err
	}
	if maps.DeleteFunc(in.byName, func(name string, _ writers) bool { return !there[name] }); len(shares) == 0 && !skipped {
		return fs.ErrNotExist
	}
	for key, u := range shares {
		add(dir, slices.DeleteFunc(key[:], func(w Writer) bool { return w == Writer{} }), u)
	}
	return nil
}

// makeRoom forgets the smaller half of the folders if no more fit.
func (f *Files) makeRoom() {
	if len(f.folders) < mostFolders {
		return
	}
	bySize := slices.SortedFunc(maps.Keys(f.folders), func(a, b string) int { return cmp.Compare(f.folders[a].bytes, f.folders[b].bytes) })
	for _, dir := range bySize[:mostFolders/2] {
		delete(f.folders, dir)
	}
}

// largest returns the largest few of a list and of further items.
func largest(list []Item, more ...Item) []Item {
	list = append(list, more...)
	slices.SortFunc(list, func(a, b Item) int { return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(a.Path, b.Path)) })
	return list[:min(len(list), named)]
}

// most returns the files, or else the folders, that have four fifths of the usage.
func (u *Usage) most() []Item {
	for _, list := range [][]Item{u.files, u.folders} {
		var bytes int64
		for _, item := range list {
			bytes += item.Bytes
		}
		if bytes > u.Bytes/5*4 {
			return list
		}
	}
	return []Item{u.Item}
}
