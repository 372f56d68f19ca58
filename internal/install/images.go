package install

import (
	"context"
	"errors"
	"fmt"
	"os/exec"

	"github.com/cleave-cri/cleave/internal/snapshotter"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
)

// PrepareImages returns [snapshotter.ErrImages] if an image would not work on the split snapshotter. If that is the sandbox
// image, it first tries to fetch its layers again. What can't be checked now is left to the install.
func (i *Installer) PrepareImages(ctx context.Context) error {
	target, err := i.node.containerd(ctx, ctdconfig.Target{})
	if err != nil {
		return nil // the install reports it
	}
	_, sandbox, err := ctdconfig.Without(ctx, target, ctdconfig.DropInBeside(target.MainFile))
	if err == nil {
		err = snapshotter.CheckImages(ctx, i.cfg, sandbox)
	}
	if lost, ok := errors.AsType[snapshotter.LostSandboxImage](err); ok {
		if failed := i.node.fetch(ctx, target.MainFile, lost.Name); failed != nil {
			return fmt.Errorf("%w\nFetching it has failed: %w", err, failed)
		}
		err = snapshotter.CheckImages(ctx, i.cfg, sandbox)
	}
	if !errors.Is(err, snapshotter.ErrImages) {
		return nil
	}
	return err
}

// fetch downloads an image's compressed layers, through the mirrors in containerd's hosts.toml files.
func (n node) fetch(ctx context.Context, mainFile, image string) error {
	folders, err := ctdconfig.RegistryFolders(mainFile, "")
	if err != nil {
		return err
	}
	args := []string{"--address", n.cfg.Runtime.Endpoint.Path(), "--namespace", n.cfg.Runtime.Namespace, "content", "fetch"}
	if len(folders) > 0 {
		args = append(args, "--hosts-dir", folders[0])
	}
	fmt.Fprintln(n.out, "fetch the layers of the sandbox image", image)
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	if out, err := exec.CommandContext(ctx, "ctr", append(args, image)...).CombinedOutput(); err != nil {
		return fmt.Errorf("ctr content fetch: %w: %s", err, trimmed(out[max(len(out)-300, 0):]))
	}
	return nil
}
