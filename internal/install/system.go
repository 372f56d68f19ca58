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

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/crio"
	"github.com/cleave-cri/cleave/systemd"
	"github.com/cleave-cri/cleave/systemd/install"
)

// ErrUnfit says that the node's operating system does not keep an install.
var ErrUnfit = errors.New("this node's operating system does not keep installed files")

// AsPod is the advice for a node that can't have an install.
const AsPod = "cleave runs here as an ordinary pod, which changes nothing on the node: use the Helm chart with --set proxy=false"

// withAlternatives adds to [ErrUnfit] what works without an install.
func withAlternatives(err error) error {
	if !errors.Is(err, ErrUnfit) {
		return err
	}
	return fmt.Errorf("%w.\n%s.\n"+`"cleave status", "cleave prune" and "cleave doctor" need no install either`, err, AsPod)
}

// folder says whether files in a folder can be written and last.
type folder struct{ readOnly, inMemory bool }

// Types of filesystems (statfs(2)).
const tmpfsMagic, ramfsMagic, overlayMagic = 0x01021994, 0x858458f6, 0x794c7630

// lookAt looks at the filesystem that has a path, or would have it.
func lookAt(path string) (folder, error) {
	var s syscall.Statfs_t
	if err := syscall.Statfs(path, &s); errors.Is(err, fs.ErrNotExist) && path != filepath.Dir(path) {
		return lookAt(filepath.Dir(path))
	} else if err != nil {
		return folder{}, fmt.Errorf("look at the filesystem of %s: %w", path, err)
	}
	const readOnly = 0x1 // ST_RDONLY
	return folder{readOnly: s.Flags&readOnly != 0, inMemory: s.Type == tmpfsMagic || s.Type == ramfsMagic || s.Type == overlayMagic && writesToMemory(s)}, nil
}

// writesToMemory says whether an overlay's upper layer is in memory. An overlay reports the size of that layer's filesystem,
// which tells more than its option upperdir: that path may be the initramfs's, or hidden by now.
func writesToMemory(overlay syscall.Statfs_t) bool {
	found := overlay.Blocks == 0                  // ramfs, or tmpfs without a limit
	_ = fsstats.EachMount(func(m fsstats.Mount) { //nolint:errcheck // an image has no mount table
		var s syscall.Statfs_t
		if !found && m.Type == "tmpfs" && syscall.Statfs(m.Mountpoint, &s) == nil {
			found = s.Type == tmpfsMagic && s.Blocks == overlay.Blocks && s.Files == overlay.Files
		}
	})
	return found
}

// CheckSystem refuses a node on which the folder of units, or one of the further ones, is read-only or lost at a reboot:
// Container-Optimized OS, GKE's default, Bottlerocket, and other image-based systems.
func CheckSystem(further ...string) error {
	root, err := lookAt("/")
	if err != nil {
		return err
	}
	for _, path := range append([]string{systemd.AdminDir}, further...) {
		f, _ := lookAt(path) //nolint:errcheck // then writing there says why
		if err := unfit(path, f, root, systemName("/")); err != nil {
			return err
		}
	}
	return nil
}

// lasting refuses a plan if a reboot would take the program, the install's record or one of its files.
func (i *Installer) lasting(executable string, plan install.Plan) error {
	program, errProgram := lookAt(executable)
	root, errRoot := lookAt("/")
	if errProgram == nil && errRoot == nil && program.inMemory && !root.inMemory {
		return fmt.Errorf("the units would run %s, which is in memory and lost at a reboot: move the program to %s first", executable, systemd.Executable)
	}
	folders := []string{i.cfg.StateDir}
	for _, step := range plan.Steps {
		if step.Edit != nil {
			folders = append(folders, filepath.Dir(step.Edit.Path))
		}
	}
	return withAlternatives(CheckSystem(folders...))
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

func unfit(path string, f, root folder, name string) error {
	var why string
	switch {
	case f.readOnly:
		why = "is read-only"
	case f.inMemory && !root.inMemory: // a node that is all in memory loses the whole install, and so stays consistent
		why = "is in memory and created again at each boot"
	default:
		return nil
	}
	return fmt.Errorf("%w (%s): %s %s. Nothing was changed", ErrUnfit, name, path, why)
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
