// Package mirrors finds out how a running containerd pulls from registries.
package mirrors

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"strings"

	"github.com/prometheus/procfs"

	"github.com/cleave-cri/cleave/internal/lib/process"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/registry"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
)

// Of returns the folders with a containerd's hosts.toml files, and its environment, which may name a proxy. There are no
// folders if it goes straight to each registry. For mirrors in its own configuration the error is [registry.ErrNoMirrors].
func Of(ctx context.Context, store *snapshot.Store) (folders, environ []string, _ error) {
	id, unknown := store.Identity(ctx)
	if unknown == nil {
		environ, _ = process.Read(int(id.PID), procfs.Proc.Environ) //nolint:errcheck // then cleave's own applies
	}
	path, _, err := store.RegistryConfigPath(ctx)
	if err != nil || path != "" && !strings.Contains(path, ":") {
		return filepath.SplitList(path), environ, err
	}
	if unknown != nil {
		return nil, nil, unknown
	}
	folders, err = configured(ctx, store, int(id.PID), path)
	return folders, environ, err
}

// DiscardsLayers says that a containerd deletes a pull's downloads when it ends.
func DiscardsLayers(ctx context.Context, store *snapshot.Store) (bool, error) {
	id, err := store.Identity(ctx)
	if err != nil {
		return false, err
	}
	mainFile, err := mainFileOf(int(id.PID))
	if err != nil {
		return false, err
	}
	return ctdconfig.DiscardsLayers(mainFile)
}

// mainFileOf is the configuration with which a containerd was started.
func mainFileOf(pid int) (string, error) {
	arguments, err := process.Read(pid, procfs.Proc.CmdLine)
	return cmp.Or(ctdconfig.MainFileOf(arguments), ctdconfig.DefaultMainFile), err
}

// configured reads containerd's files, for a registry.config_path that is not reported, or may be a list.
func configured(ctx context.Context, store *snapshot.Store, pid int, reported string) ([]string, error) {
	mainFile, err := mainFileOf(pid)
	if err != nil {
		return nil, err
	}
	folders, err := ctdconfig.RegistryFolders(mainFile, reported)
	if err != nil || len(folders) > 1 {
		return folders, err
	}
	version, err := store.Version(ctx)
	if len(folders) == 0 {
		return nil, cmp.Or(err, withoutFolders(mainFile))
	}
	if strings.HasPrefix(strings.TrimPrefix(version, "v"), "1.") { // its CRI always pulls by itself, and so reads a list
		folders = filepath.SplitList(folders[0])
	}
	return folders, err
}

// withoutFolders returns nil if containerd is sure to have no mirrors. If the main file is absent, it may have
// another. Some versions read the usual folder without being told to.
func withoutFolders(mainFile string) error {
	_, absent := os.Stat(mainFile)
	usual, _ := os.ReadDir("/etc/containerd/certs.d") //nolint:errcheck // most nodes have none
	if direct, err := ctdconfig.PullsDirectly(mainFile); !direct || absent != nil || len(usual) > 0 {
		return cmp.Or(err, registry.ErrNoMirrors)
	}
	return nil
}
