package reclaimer

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/fsstats"
)

// An operator has moved the pods' logs to a large disk, beside files that a pattern may match.
func TestWhereAProtectedFolderLeadsIsProtected(t *testing.T) {
	t.Parallel()
	dir, err := filepath.EvalSymlinks(t.TempDir())
	var cfg config.Config
	moved := filepath.Join(dir, "moved")
	cfg.Filesystems.Logs = filepath.Join(dir, "logs")
	if err := errors.Join(err, os.Mkdir(moved, 0o755), os.Symlink("moved", cfg.Filesystems.Logs)); err != nil {
		t.Fatal(err)
	}
	got := protectedFolders(cfg, fsstats.MountTable{{Type: "ext4", Mountpoint: "/", Root: "/"}})
	if !slices.Contains(got, moved) || !slices.Contains(got, cfg.Filesystems.Logs) {
		t.Errorf("protected are %q", got)
	}
}
