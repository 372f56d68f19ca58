package snapshot

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	snapshotsapi "github.com/containerd/containerd/api/services/snapshots/v1"
	"github.com/prometheus/procfs"

	"github.com/cleave-cri/cleave/doctor"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// compareTime is how long layers are compared with their images; a check may take 10 s.
const compareTime = 7 * time.Second

// usedLayer is a layer below a container.
type usedLayer struct {
	chainID, folder string
	// image is the image of one of the containers.
	image string
}

// CheckEmptied looks for files that a power cut has emptied. containerd syncs its
// database and not the layers, and never looks at a layer again. To be cheap, the check
// reads only the compressed layers of those that are older than this boot and have an
// empty file.
func (s *Store) CheckEmptied() doctor.Check {
	return doctor.Check{Name: "files of layers", Run: s.checkEmptied}
}

func (s *Store) checkEmptied(ctx context.Context) doctor.Result {
	ctx, cancel := context.WithTimeout(ctx, compareTime)
	defer cancel()
	booted, err := bootTime(procfs.DefaultMountPoint)
	if err != nil {
		return doctor.Passed("not checked: %v", err)
	}
	found, err := s.FindTruncated(ctx, booted)
	if err != nil {
		return doctor.Passed("not checked: %v", err)
	}
	return judgeEmptied(found)
}

// Truncated are the files of layers that are shorter than in their images.
type Truncated struct {
	Files []string
	// Images are the names of those that have them, sorted.
	Images []string
	// Layers is how many were looked at. Unknown of them have empty files, and could not be compared.
	Layers, Unknown int
}

// FindTruncated compares the layers below containers with their images, if they were made before a time.
func (s *Store) FindTruncated(ctx context.Context, before time.Time) (found Truncated, _ error) {
	layers, err := s.usedLayers(ctx, before)
	if err != nil {
		return found, err
	}
	compressed, err := s.CompressedLayers(ctx)
	if err != nil {
		return found, err
	}
	root, err := s.ContentRoot(ctx)
	if err != nil {
		return found, err
	}
	blobs := compressed.byChainID
	// The small ones first, to compare as many as possible.
	slices.SortFunc(layers, func(a, b usedLayer) int {
		return cmp.Or(cmp.Compare(blobs[a.chainID].sizeBytes, blobs[b.chainID].sizeBytes), cmp.Compare(a.folder, b.folder))
	})
	images := map[string]bool{}
	for _, l := range layers {
		empty, err := hasEmptyFile(ctx, l.folder)
		if err == nil && !empty {
			continue
		}
		blob, there := blobs[l.chainID]
		if err != nil || !there {
			found.Unknown++
			continue
		}
		short, err := shorter(ctx, l.folder, filepath.Join(root, "blobs", strings.Replace(blob.digest, ":", "/", 1)))
		if err != nil {
			found.Unknown++
		}
		if len(short) > 0 {
			found.Files = append(found.Files, short...)
			images[l.image] = true
		}
	}
	found.Layers = len(layers)
	found.Images = slices.Sorted(maps.Keys(images))
	return found, nil
}

func judgeEmptied(found Truncated) doctor.Result {
	rest := ""
	if found.Unknown > 0 {
		rest = fmt.Sprintf("; %d with empty files could not be compared with their images", found.Unknown)
	}
	if len(found.Files) == 0 {
		return doctor.Passed("no truncated files; %d layers in use are older than this boot%s", found.Layers, rest)
	}
	return doctor.Warned(fmt.Sprintf("%d files of image layers are shorter than in their images, as after a power cut, first %s%s", len(found.Files), found.Files[0], rest),
		"remove the containers and then the images that use these layers, and pull them again: "+strings.Join(found.Images, ", "))
}

// usedLayers lists the layers below containers that were made before a time. Only for
// these does containerd say where they are.
func (s *Store) usedLayers(ctx context.Context, before time.Time) ([]usedLayer, error) {
	containers, err := s.containers(ctx)
	if err != nil {
		return nil, err
	}
	var layers []usedLayer
	snapshots := map[string]map[string]inventory.Snapshot{} // by snapshotter and key
	seen := map[[2]string]bool{}
	for i := range containers {
		c := &containers[i]
		name := c.Snapshotter
		if name == "" {
			continue
		}
		if snapshots[name] == nil {
			list, err := s.snapshots(ctx, name)
			if err != nil {
				return nil, err
			}
			snapshots[name] = byKey(list)
		}
		top := snapshots[name][c.SnapshotKey].Parent
		if top == "" || seen[[2]string{name, top}] {
			continue
		}
		mounts, err := snapshotsapi.NewSnapshotsClient(s.conn).Mounts(s.in(ctx), &snapshotsapi.MountsRequest{Snapshotter: name, Key: c.SnapshotKey})
		if err != nil {
			continue // it was removed, or its snapshotter does not let it be used now
		}
		seen[[2]string{name, top}] = true
		lowers := lowersOf(mounts.GetMounts())
		for chainID := top; chainID != "" && len(lowers) > 0; chainID, lowers = snapshots[name][chainID].Parent, lowers[1:] {
			l := usedLayer{chainID: chainID, folder: lowers[0], image: c.Image}
			if !seen[[2]string{name, l.folder}] && snapshots[name][chainID].CreatedAt.Before(before) {
				layers = append(layers, l)
			}
			seen[[2]string{name, l.folder}] = true
		}
	}
	return layers, nil
}

// hasEmptyFile says whether there is an empty regular file in a folder.
func hasEmptyFile(ctx context.Context, folder string) (bool, error) {
	found := errors.New("found")
	err := filepath.WalkDir(folder, func(_ string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return errors.Join(err, ctx.Err())
		}
		info, err := entry.Info()
		if err == nil && info.Size() == 0 {
			return found
		}
		return err
	})
	if errors.Is(err, found) {
		return true, nil
	}
	return false, err
}

// shorter compares the files in a folder with those in a compressed layer, and returns
// the paths of those that are shorter.
func shorter(ctx context.Context, folder, blob string) (paths []string, err error) {
	file, err := os.Open(blob)
	if err != nil {
		return nil, err
	}
	defer file.Close() //nolint:errcheck // only read
	content, err := decompress(file)
	if err != nil {
		return nil, err
	}
	defer content.Close()       //nolint:errcheck // only read
	sizes := map[string]int64{} // a later entry replaces an earlier one
	for r := tar.NewReader(content); ctx.Err() == nil; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err // also for a layer that is no tar archive, such as an encrypted one
		}
		name := filepath.Clean("/" + h.Name)
		delete(sizes, name)
		if h.Typeflag == tar.TypeReg && !strings.HasPrefix(filepath.Base(name), ".wh.") {
			sizes[name] = h.Size
		}
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(folder) // a layer's symlinks may lead anywhere
	if err != nil {
		return nil, err
	}
	defer root.Close() //nolint:errcheck // only read
	for name, size := range sizes {
		if info, err := root.Lstat(strings.TrimPrefix(name, "/")); err == nil && info.Mode().IsRegular() && info.Size() < size {
			paths = append(paths, filepath.Join(folder, name))
		}
	}
	slices.Sort(paths)
	return paths, nil
}

// bootTime reads when the machine was started.
func bootTime(mountpoint string) (time.Time, error) {
	proc, err := procfs.NewFS(mountpoint)
	if err != nil {
		return time.Time{}, err
	}
	stat, err := proc.Stat()
	if err != nil || stat.BootTime == 0 {
		return time.Time{}, cmp.Or(err, errors.New("the kernel does not say when the machine was started"))
	}
	return time.Unix(int64(stat.BootTime), 0), nil
}
