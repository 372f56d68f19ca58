package reclaimer

import (
	"errors"
	"io/fs"
	"syscall"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/reclaim/hostfiles"
)

// newHostFiles wires reclaim.hostFiles; nil without entries.
func newHostFiles(cfg config.Config, n node.Live) *reclaim.HostFiles {
	if len(cfg.Reclaim.HostFiles) == 0 {
		return nil
	}
	own, mountsErr := fsstats.OwnMounts()
	folders := protectedFolders(cfg, own)
	return &reclaim.HostFiles{Node: n, Patterns: hostPatterns(cfg), Folders: func() (fsstats.MountTable, []fsstats.Spot, error) {
		s := n.State()
		protected, err := s.Protected()
		return s.Host.Mounts, append(protected, spotsOf(s.Host.Mounts, folders)...), errors.Join(err, mountsErr)
	}}
}

// ConfiguredScope has the patterns and the protected folders of a configuration, for a process without a node state. It
// lacks the folders of pods, so it is only for looking. The caller sets the device.
func ConfiguredScope(cfg config.Config, mounts fsstats.MountTable) hostfiles.Scope {
	return hostfiles.Scope{
		Patterns: hostPatterns(cfg), Mounts: mounts, FilesystemOf: fsstats.NewProber().FilesystemOf,
		Protected: Protected(cfg, mounts, mounts),
	}
}

// Protected locates the folders that the configuration protects among the host's mounts. Symlinks are followed in this
// process's own.
func Protected(cfg config.Config, own, host fsstats.MountTable) []fsstats.Spot {
	return spotsOf(host, protectedFolders(cfg, own))
}

// protectedFolders are those of the configuration, and where their symlinks lead: /var/lib/docker is often one.
func protectedFolders(cfg config.Config, mounts fsstats.MountTable) (out []string) {
	for folder := range cfg.ProtectedFolders() {
		out = append(out, folder, mounts.Resolve("", folder))
	}
	return out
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

// HostFilesRemedy says what to do about a problem in the folder of a pattern.
func HostFilesRemedy(folder string, err error) string {
	const updateUnit = "run `cleave install --yes`, which adapts the unit to the configuration"
	switch {
	case errors.Is(err, syscall.EROFS):
		return "if the disk is writable, " + updateUnit + ", or restart cleave if " + folder + " is new"
	case errors.Is(err, fs.ErrPermission):
		return updateUnit
	case errors.Is(err, syscall.ELOOP):
		return "write the pattern's folder without symlinks"
	case errors.Is(err, syscall.EINVAL):
		return "set the sysctl fs.leases-enable to 1"
	case errors.Is(err, fs.ErrNotExist) && (fsstats.Within(folder, "/tmp") || fsstats.Within(folder, "/var/tmp")):
		return "if it exists, " + updateUnit
	case errors.Is(err, fs.ErrNotExist):
		return "correct the pattern, or create the folder and restart cleave"
	}
	return "correct or remove the entry in reclaim.hostFiles"
}
