package rollout

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/fsstats"
	nodeinstall "github.com/cleave-cri/cleave/internal/install"
	"github.com/cleave-cri/cleave/internal/snapshotter"
	"github.com/cleave-cri/cleave/snapshot/split/fence"
)

// missing are a folder and its parents as far as they don't exist, the outermost first.
func missing(folder string) []string {
	if _, err := os.Lstat(folder); !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return append(missing(filepath.Dir(folder)), folder)
}

// checkRoots refuses a root with others' files. It also refuses to create one on the filesystem of the other: that is what a
// disk looks like that is not mounted.
func checkRoots(s config.Snapshotter) error {
	for _, root := range []string{s.ImageRoot, s.ContainerRoot} {
		entries, err := os.ReadDir(root)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("look at the root %s: %w", root, err)
		}
		entries = slices.DeleteFunc(entries, func(e fs.DirEntry) bool { return e.Name() == "lost+found" })
		if len(entries) > 0 && !slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() == fence.MarkerName }) {
			return fmt.Errorf("the root %s is not empty, it has %q: name a new folder below it in the value roots", root, entries[0].Name())
		}
	}
	layout, err := fsstats.NewProber().Resolve(map[fsstats.Role]string{fsstats.ImageFS: s.ImageRoot, fsstats.ContainerFS: s.ContainerRoot})
	if err == nil && layout.SameFilesystem(fsstats.ImageFS, fsstats.ContainerFS) && len(missing(s.ImageRoot))+len(missing(s.ContainerRoot)) > 0 {
		return fmt.Errorf("the roots %s and %s would be on the same filesystem: mount the other disk, or correct the value roots", s.ImageRoot, s.ContainerRoot)
	}
	return err
}

// makeRoots creates and initialises the roots, and notes which folders it has created.
func makeRoots(ctx context.Context, cfg config.Config) error {
	var made []string
	if err := readJSON(filepath.Join(Dir, foldersFile), &made); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	roots := []string{filepath.Clean(cfg.Snapshotter.ImageRoot), filepath.Clean(cfg.Snapshotter.ContainerRoot)}
	text, err := json.Marshal(slices.Concat(made, missing(roots[0]), missing(roots[1])))
	if err == nil {
		err = writeFile(filepath.Join(Dir, foldersFile), text, 0o600)
	}
	for _, root := range roots {
		err = errors.Join(err, os.MkdirAll(root, 0o711))
	}
	if err != nil {
		return fmt.Errorf("create the roots: %w", err)
	}
	return snapshotter.Prepare(ctx, cfg, zap.NewNop())
}

// removeRoots deletes what the snapshotter has left after an uninstall, and the folders of makeRoots if they are empty.
func removeRoots(ctx context.Context, in *nodeinstall.Installer) error {
	purged := in.Purge(ctx, false)
	var made []string
	if err := readJSON(filepath.Join(Dir, foldersFile), &made); err != nil {
		return purged
	}
	slices.Sort(made)
	for _, folder := range slices.Backward(made) {
		_ = os.Remove(folder) //nolint:errcheck // it stays unless it is empty
	}
	return errors.Join(purged, os.Remove(filepath.Join(Dir, foldersFile)))
}
