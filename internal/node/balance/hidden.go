package balance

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

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/blocks"
)

// covered returns the mount points that cover a folder of the filesystem which no other mount shows, by the mount that has
// the folder. None is inside another.
func (d Disk) covered() map[fsstats.Mount][]string {
	points, all := map[string]string{}, folders{} // by their paths in the filesystem
	add := func(point string, inTable bool) {
		spot := d.Mounts.Locate(filepath.Dir(point))
		spot.Path = filepath.Join(spot.Path, filepath.Base(point))
		if point != "/" && spot.Device == d.Device && !all[spot.Path] && (!inTable || d.Mounts.PathOf(spot) == "") {
			points[spot.Path], all[spot.Path] = point, true
		}
	}
	for _, mount := range d.Mounts {
		add(mount.Mountpoint, true)
	}
	for _, point := range d.Volumes {
		add(point, false)
	}
	out := map[fsstats.Mount][]string{}
	for path, point := range points {
		if all.around(filepath.Dir(path)) == "" {
			parent := d.Mounts.Of(filepath.Dir(point))
			out[parent] = append(out[parent], point)
		}
	}
	return out
}

// lookBeneath begins the problems of that step.
const lookBeneath = "look beneath mount points"

// WithHidden completes a balance whose process could not look beneath mount points, if much is unexplained. mounts are
// those of this process, which runs on the host.
func (b Balance) WithHidden(ctx context.Context, f fsstats.Filesystem, mounts fsstats.MountTable) Balance {
	others := slices.DeleteFunc(slices.Clone(b.Problems), func(p string) bool { return strings.HasPrefix(p, lookBeneath) })
	looked := len(others) == len(b.Problems)
	if b.Problems = others; looked || !b.Notable(b.UnexplainedBytes) { // then little can be hidden
		return b
	}
	m := measurement{Disk: Disk{Filesystem: f, Mounts: mounts}, b: b}
	m.findHidden(ctx, nil)
	return m.b.With(b.UsedBytes, b.OwnedBytes)
}

// findHidden measures what lies beneath mount points. reflinks may be nil.
func (m *measurement) findHidden(ctx context.Context, reflinks *blocks.Reflinks) {
	var found []Hidden
	for parent, points := range m.covered() {
		err := blocks.Uncover(parent.Mountpoint, func(top string) error {
			if err := sameFolder(top, m.Root+parent.Mountpoint); err != nil {
				return err
			}
			without := m.countedElsewhere(parent, top)
			for _, point := range points {
				r := m.walk(ctx, filepath.Join(top, strings.TrimPrefix(point, parent.Mountpoint)), without, reflinks)
				found = append(found, Hidden{Mountpoint: point, Parent: parent.Mountpoint, Bytes: r.Bytes, Inodes: r.Inodes})
			}
			return nil
		})
		if errors.Is(err, fs.ErrPermission) {
			err = fmt.Errorf("%w (it needs CAP_SYS_ADMIN, and no seccomp filter that forbids it: run `cleave status` on the node)", err)
		}
		m.note(lookBeneath, err)
	}
	m.b.HiddenBytes, m.b.Hidden = 0, nil
	slices.SortFunc(found, func(a, b Hidden) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(a.Mountpoint, b.Mountpoint))
	})
	for _, h := range found {
		if m.b.HiddenBytes += h.Bytes; h.Inodes > 1 && len(m.b.Hidden) < listed {
			m.b.Hidden = append(m.b.Hidden, h)
		}
	}
}

// countedElsewhere are the folders that a bind mount shows, and the subvolumes that are not in use. top is a copy of parent.
func (m *measurement) countedElsewhere(parent fsstats.Mount, top string) (paths []string) {
	for _, shown := range m.Mounts.Tops(m.Device) {
		paths = append(paths, m.Root+shown)
	}
	for _, s := range m.others {
		if fsstats.Within(s.Path, parent.Root) {
			paths = append(paths, filepath.Join(top, strings.TrimPrefix(s.Path, parent.Root)))
		}
	}
	return paths
}

// sameFolder checks that a mount of this process is the host's: only its own mounts can be copied.
func sameFolder(own, hosts string) error {
	a, err := os.Stat(own)
	if err != nil {
		return err
	}
	b, err := os.Stat(hosts)
	if err == nil && !os.SameFile(a, b) {
		return fmt.Errorf("%s is not mounted in cleave's mount namespace", hosts)
	}
	return err
}
