package balance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/blocks"
	"github.com/cleave-cri/cleave/fsstats/walk"
)

// Shares of the used space.
const (
	// negligible is a gap that is not looked into, and tolerated one for which not even a thorough measurement reads all files.
	negligible, tolerated = 0.005, 0.01
	// notable is worth a line in the verdict, and worth reading all files.
	notable = 0.05
)

// listed is how many folders, snapshots and problems a balance names.
const listed = 10

// Disk is a filesystem to measure.
type Disk struct {
	fsstats.Filesystem
	// Root leads to the host's root folder, and Mounts are the host's. Volumes are further mount points.
	Root    string
	Mounts  fsstats.MountTable
	Volumes []string
	// Unowned has the top folders of the filesystem, each with the folders in it that have an owner. All begin with Root.
	Unowned map[string][]string
	// Usage returns the newest figures.
	Usage func() Usage
	// Counted, unless nil, returns the bytes in Unowned if another walk has just counted them.
	Counted func(context.Context) (bytes int64, ok bool)
	// Walk has the speed of walks.
	Walk walk.Options
	// Thorough looks into small gaps, too.
	Thorough bool
}

// Usage is what df and the owners' figures say.
type Usage struct {
	UsedBytes, OwnedBytes int64
	// ScatteredBytes is the part of OwnedBytes that is among the files without an owner, DeletedBytes the part in deleted files.
	ScatteredBytes, DeletedBytes int64
	// Incomplete says that an owner has no figure.
	Incomplete bool
}

// exceeds says whether an amount, of either sign, is more than a share of the used space.
func (b Balance) exceeds(bytes int64, share float64) bool {
	return float64(max(bytes, -bytes)) > share*float64(b.UsedBytes)
}

// Notable says whether an amount is large enough to matter on this filesystem.
func (b Balance) Notable(bytes int64) bool { return bytes >= 1<<20 && b.exceeds(bytes, notable) }

// measurement is one call of [measure].
type measurement struct {
	Disk
	fs   blocks.Filesystem
	b    Balance
	tell func(Balance)
	// inUse are the subvolumes of a btrfs whose files are counted; others count by their extents alone.
	inUse, others []blocks.Subvolume
}

// measure takes the cheap steps first, and each further one only if a gap is left. tell gets what is known between them.
func measure(ctx context.Context, d Disk, tell func(Balance)) Balance {
	m := &measurement{Disk: d, tell: tell, b: Balance{MeasuredAt: time.Now(), Partial: true}}
	m.note("complete the balance", m.run(ctx))
	m.b.Partial = false
	return m.now()
}

func (m *measurement) run(ctx context.Context) (err error) {
	defer func() {
		if r := recover(); r != nil { // it would end the proxy
			err = fmt.Errorf("panic: %v; please report it with `cleave dump`", r)
		}
	}()
	tops := m.Mounts.Tops(m.Device)
	if m.fs, err = blocks.Open(m.Root+append(tops, m.Mountpoint)[0], m.Type); err != nil {
		return err
	}
	defer m.fs.Close()
	if m.note("compare the filesystem with its disk", m.findSpare(ctx)); !m.gap(negligible) {
		return nil
	}
	m.b.MetadataBytes, err = m.fs.MetadataBytes(ctx, m.Thorough)
	m.note("measure the metadata", err)
	if m.Type == "btrfs" {
		m.note("list the subvolumes", m.findSubvolumes(ctx))
	}
	if m.findHidden(ctx, nil); !m.gap(negligible) {
		return nil
	}
	files := m.unownedBytes(ctx)
	usage := m.Usage()
	if m.b.FilesBytes = max(files-usage.ScatteredBytes, 0); usage.Incomplete {
		return errors.New("not all owners have a figure yet")
	}
	share := notable
	if m.Thorough {
		share = tolerated
	}
	if len(m.inUse) > 0 && m.gap(share) {
		m.note("read the extents", m.readExtents(ctx))
	}
	if m.gap(share) {
		m.walkAll(ctx, tops)
	}
	return nil
}

func (m *measurement) unownedBytes(ctx context.Context) (sum int64) {
	if m.Counted != nil && len(m.others) == 0 {
		if bytes, ok := m.Counted(ctx); ok {
			return bytes
		}
	}
	for top, owned := range m.Unowned {
		sum += m.walk(ctx, top, slices.Concat(owned, m.otherFolders()), nil).Bytes
	}
	return sum
}

func (m *measurement) now() Balance {
	u := m.Usage()
	return m.b.With(u.UsedBytes, u.OwnedBytes)
}

// gap reports what is known, and says whether more than a share of the used space is unexplained.
func (m *measurement) gap(share float64) bool {
	b := m.now()
	m.tell(b)
	return b.exceeds(b.UnexplainedBytes, share)
}

func (m *measurement) note(what string, err error) {
	if err != nil && len(m.b.Problems) < listed {
		m.b.Problems = append(m.b.Problems, what+": "+err.Error())
	}
}

// walk measures a folder; a path that is none has no usage. reflinks may be nil.
func (m *measurement) walk(ctx context.Context, folder string, without []string, reflinks *blocks.Reflinks) walk.Result {
	opt := m.Walk
	if opt.Without = without; reflinks != nil {
		opt.File = reflinks.Add
	}
	r, err := walk.Measure(ctx, folder, opt)
	if err == nil && len(r.Errors) > 0 {
		err = r.Errors[0]
	}
	if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR) {
		m.note("count the files", err)
	}
	return r
}

// walkAll also walks the owners' folders. That finds leftovers among containerd's layers, and the reflinks of xfs.
func (m *measurement) walkAll(ctx context.Context, tops []string) {
	var reflinks *blocks.Reflinks
	if m.Type == "xfs" {
		reflinks = &blocks.Reflinks{}
		m.Walk.EntriesPerSecond /= 5 // each file is opened
		m.findHidden(ctx, reflinks)
	}
	var files int64
	for _, top := range tops {
		files += m.walk(ctx, m.Root+top+"/.", m.otherFolders(), reflinks).Bytes
	}
	if ctx.Err() != nil {
		return
	}
	usage := m.Usage()
	if m.b.FilesBytes = max(files-usage.OwnedBytes+usage.DeletedBytes, 0); reflinks != nil {
		var err error
		m.b.SharedBytes, err = reflinks.SavedBytes()
		m.note("find shared extents", err)
	}
}

// findSubvolumes sorts the subvolumes. One is in use if a mount or an owner's folder is in it, if it is in an owner's folder,
// or if it is no snapshot and is mounted with one that is in use.
func (m *measurement) findSubvolumes(ctx context.Context) error {
	all, err := m.fs.Subvolumes(ctx)
	if err != nil {
		return err
	}
	mounted, owned, subvolumes, inUse := folders{}, folders{}, folders{}, folders{}
	for _, s := range all {
		subvolumes[s.Path] = true
	}
	for _, mount := range m.Mounts {
		if mount.Device == m.Device {
			mounted[mount.Root], inUse[subvolumes.around(mount.Root)] = true, true
		}
	}
	for _, paths := range m.Unowned {
		for _, path := range paths {
			if spot := m.Mounts.Locate(strings.TrimPrefix(path, m.Root)); spot.Device == m.Device {
				owned[spot.Path], inUse[subvolumes.around(spot.Path)] = true, true
			}
		}
	}
	for _, s := range all {
		nested := !s.Snapshot && mounted.around(s.Path) != "" && inUse[subvolumes.around(filepath.Dir(s.Path))]
		if inUse[s.Path] || nested || owned.around(s.Path) != "" {
			inUse[s.Path], m.inUse = true, append(m.inUse, s)
		} else {
			m.others = append(m.others, s)
		}
	}
	return nil
}

// folders is a set of absolute paths.
type folders map[string]bool

// around is the innermost folder that is a path or contains it; empty if there is none.
func (f folders) around(path string) string {
	for ; !f[path]; path = filepath.Dir(path) {
		if len(path) <= 1 {
			return ""
		}
	}
	return path
}

// otherFolders are the visible subvolumes that are not in use.
func (m *measurement) otherFolders() (paths []string) {
	for _, s := range m.others {
		if path := m.Mounts.PathOf(fsstats.Spot{Device: m.Device, Path: s.Path}); path != "" {
			paths = append(paths, m.Root+path)
		}
	}
	return paths
}

func (m *measurement) readExtents(ctx context.Context) error {
	e, err := m.fs.Extents(ctx, m.inUse, m.others, m.Usage().UsedBytes, m.Walk.EntriesPerSecond)
	paths := slices.SortedFunc(maps.Keys(e.Others), func(a, b string) int { return cmp.Or(cmp.Compare(e.Others[b], e.Others[a]), cmp.Compare(a, b)) })
	m.b.SnapshotBytes, m.b.Snapshots = e.OtherBytes, paths[:min(len(paths), listed)]
	m.b.SharedBytes, m.b.OverwrittenBytes = max(e.CountedBytes-e.StoredBytes, 0), max(e.StoredBytes-e.CountedBytes, 0)
	return err
}
