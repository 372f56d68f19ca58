package install

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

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

// checkSystem refuses a node whose units and settings can't be changed, or are lost at a reboot:
// Container-Optimized OS, GKE's default, Bottlerocket, and other image-based systems.
func checkSystem() error {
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
	return unfit(units, root, systemName("/"))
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
