package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/cleave-cri/cleave/agent/crio"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/systemd"
)

// ErrUnfit says that the node's operating system does not keep an install.
var ErrUnfit = errors.New("this node's operating system does not keep installed files")

// folder says whether files in a folder can be written and last.
type folder struct{ readOnly, inMemory bool }

// tmpfsMagic is the type of filesystems in memory (statfs(2)).
const tmpfsMagic = 0x01021994

func lookAt(path string) (folder, error) {
	var s syscall.Statfs_t
	if err := syscall.Statfs(path, &s); err != nil {
		return folder{}, fmt.Errorf("look at the filesystem of %s: %w", path, err)
	}
	const readOnly = 0x1 // ST_RDONLY
	return folder{readOnly: s.Flags&readOnly != 0, inMemory: s.Type == tmpfsMagic}, nil
}

// CheckSystem refuses a node whose units and settings can't be changed, or are lost at a reboot:
// Container-Optimized OS, GKE's default, Bottlerocket, and other image-based systems.
// It also refuses if one of the further folders is read-only.
func CheckSystem(further ...string) error {
	units, err := lookAt(systemd.AdminDir)
	if errors.Is(err, fs.ErrNotExist) {
		units, err = lookAt("/etc")
	}
	if err != nil {
		return err
	}
	root, err := lookAt("/")
	if err != nil {
		return err
	}
	for _, path := range further {
		other, _ := lookAt(path) //nolint:errcheck // then writing there says why
		units.readOnly = units.readOnly || other.readOnly
	}
	return unfit(units, root, systemName("/"))
}

// CheckDisks returns why mode crio can't work with the configured roots.
func (i *Installer) CheckDisks(ctx context.Context) error {
	s, root := i.cfg.Snapshotter, i.cfg.Filesystems.NodeFS
	if k, err := i.Kubelet(ctx); err == nil {
		root = k.RootDir.Value
	}
	layout, _ := fsstats.NewProber().Resolve(map[fsstats.Role]string{fsstats.NodeFS: root, fsstats.ImageFS: s.ImageRoot, fsstats.ContainerFS: s.ContainerRoot}) //nolint:errcheck // then its kind is unknown
	if why := crio.ThreeDisks(layout); why != "" {
		return fmt.Errorf("mode crio can't work here: %s: %s", why, crio.ThreeDisksRemedy)
	}
	return nil
}

func unfit(units, root folder, name string) error {
	var why string
	switch {
	case units.readOnly:
		why = "its system folders are read-only"
	case units.inMemory && !root.inMemory:
		why = "/etc is in memory and created again at each boot"
	default:
		return nil
	}
	return fmt.Errorf(`%w (%s): %s. Nothing was changed.
"cleave doctor", "cleave images" and "cleave orphans" work here without an install; run them as root.
For an install use nodes with a persistent /etc: on GKE the image type UBUNTU_CONTAINERD, on EKS Amazon Linux 2023`, ErrUnfit, name, why)
}

// systemName is the name of the operating system (os-release(5)).
func systemName(root string) string {
	for _, path := range []string{"etc/os-release", "usr/lib/os-release"} {
		text, err := os.ReadFile(filepath.Join(root, path))
		if err != nil {
			continue
		}
		for line := range strings.Lines(string(text)) {
			if name, ok := strings.CutPrefix(strings.TrimSpace(line), "PRETTY_NAME="); ok {
				return cmp.Or(strings.Trim(name, `"'`), "unnamed")
			}
		}
	}
	return "unnamed"
}
