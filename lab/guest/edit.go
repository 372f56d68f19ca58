package guest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/rootfs"
)

// Edit returns a copy of the system, in the run's folder, after edit has changed its files. edit
// gets the folder where the root is mounted meanwhile, as the builder of a node's image does.
func (s System) Edit(ctx context.Context, run *cleanup.Run, edit func(root string) error) (_ System, err error) {
	dir, err := os.MkdirTemp(run.Dir(), "system-")
	if err != nil {
		return System{}, err
	}
	root, image := filepath.Join(dir, "root"), filepath.Join(dir, imageFile)
	for _, command := range [][]string{{"mkdir", root}, {"cp", "--sparse=always", s.image, image}, {"mount", "-o", "loop", image, root}} {
		if _, err := rootfs.Output(ctx, dir, run.Env(), command[0], command[1:]...); err != nil {
			return System{}, fmt.Errorf("copy the guest's root: %w", err)
		}
	}
	err = edit(root)
	_, unmount := rootfs.Output(context.WithoutCancel(ctx), dir, run.Env(), "umount", root)
	s.image = image
	return s, errors.Join(err, unmount)
}
