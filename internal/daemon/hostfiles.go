package daemon

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"syscall"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/reclaim/hostfiles"
	"github.com/cleave-cri/cleave/systemd"
)

// newHostFiles wires reclaim.hostFiles; nil without entries.
func newHostFiles(cfg config.Config, n node.Live) *reclaim.HostFiles {
	if len(cfg.Reclaim.HostFiles) == 0 {
		return nil
	}
	own, mountsErr := ownMounts()
	folders := protectedFolders(cfg, own)
	return &reclaim.HostFiles{Node: n, Patterns: hostPatterns(cfg), Folders: func() (fsstats.MountTable, []fsstats.Spot, error) {
		s := n.State()
		protected, err := s.Protected()
		return s.Host.Mounts, append(protected, spotsOf(s.Host.Mounts, folders)...), errors.Join(err, mountsErr)
	}}
}

// protectedFolders are those of the configuration, and where their symlinks lead: /var/lib/docker is often one.
func protectedFolders(cfg config.Config, mounts fsstats.MountTable) (out []string) {
	for folder := range cfg.ProtectedFolders() {
		out = append(out, folder, mounts.Resolve("", folder))
	}
	return out
}

// ownMounts is the mount table of this process.
func ownMounts() (mounts fsstats.MountTable, _ error) {
	err := fsstats.EachMount(func(m fsstats.Mount) {
		mounts = append(mounts, fsstats.Mount{Device: m.Device, Type: strings.Clone(m.Type), Mountpoint: strings.Clone(m.Mountpoint), Root: strings.Clone(m.Root)})
	})
	return mounts, err
}

func hostPatterns(cfg config.Config) (out []hostfiles.Pattern) {
	for _, h := range cfg.Reclaim.HostFiles {
		out = append(out, hostfiles.Pattern{Path: h.Pattern, Folder: h.Folder(), MinAge: h.MinAge})
	}
	return out
}

func spotsOf(mounts fsstats.MountTable, folders []string) (out []fsstats.Spot) {
	for _, folder := range folders {
		out = append(out, mounts.Locate(folder))
	}
	return out
}

// listHostFiles lists the files of the host that may be deleted for a signal.
func (r planner) listHostFiles(ctx context.Context, signal engine.Signal) (_ record.Step, skipped []view.Skipped, _ error) {
	step, problems, err := r.hostFiles.List(ctx, signal)
	for _, pattern := range r.hostFiles.Patterns {
		if err := problems[pattern.Path]; err != nil {
			skipped = append(skipped, view.Skipped{Pattern: pattern.Path, Reason: err.Error(), Remedy: hostFilesRemedy(pattern.Folder, err)})
		}
	}
	return step, skipped, err
}

// hostFilesRemedy says what to do about a problem in the folder of a pattern.
func hostFilesRemedy(folder string, err error) string {
	inUnit := func(line string) string {
		return fmt.Sprintf("add %s to [Service] with `systemctl edit cleave`, and restart cleave", line)
	}
	switch {
	case errors.Is(err, syscall.EROFS):
		return "if the disk is writable, " + inUnit("ReadWritePaths="+folder)
	case errors.Is(err, fs.ErrPermission):
		return inUnit(systemd.HostFileCapabilities)
	case errors.Is(err, syscall.ELOOP):
		return "write the pattern's folder without symlinks"
	case errors.Is(err, syscall.EINVAL):
		return "set the sysctl fs.leases-enable to 1"
	case errors.Is(err, fs.ErrNotExist) && (fsstats.Within(folder, "/tmp") || fsstats.Within(folder, "/var/tmp")):
		return "if it exists, " + inUnit("PrivateTmp=no")
	case errors.Is(err, fs.ErrNotExist):
		return "correct the pattern, or create the folder and restart cleave"
	}
	return "correct or remove the entry in reclaim.hostFiles"
}
