package guestnode

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"strings"

	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/nspawn"
	"github.com/cleave-cri/cleave/lab/rootfs"
)

// workDir is where commands run, as in a guest. It has the folder images.
const workDir = "/guest"

// Boot makes the node in a machine of lab/nspawn instead of a guest, and returns when o.Command
// has run. The machine has the host's kernel, so its disks have no project quota.
func Boot(ctx context.Context, run *cleanup.Run, system nspawn.System, o Options) (*nspawn.Machine, error) {
	dir, err := os.MkdirTemp(run.Dir(), "node-")
	if err != nil {
		return nil, fmt.Errorf("boot a node: %w", err)
	}
	passed, err := o.files(ctx, dir)
	if err != nil {
		return nil, err
	}
	files := rootfs.Files{}
	for name, f := range passed {
		at, inRoot := strings.CutPrefix(name, "root")
		if !inRoot {
			at = path.Join(workDir, name)
		}
		files[at] = rootfs.File{From: f.Path, Content: string(f.Content), Mode: f.Mode}
	}
	m, err := nspawn.Boot(ctx, run, nspawn.Options{
		System: system, Name: NodeName, RootBytes: 4 << 30, Files: files,
		Disks: map[string]disk.Spec{
			"/mnt/" + ImagesDisk:     {SizeBytes: diskBytes, FS: disk.XFS},
			"/mnt/" + ContainersDisk: {SizeBytes: diskBytes, FS: o.ContainersFS},
		},
	})
	if err != nil {
		return nil, err
	}
	if _, err := Run(ctx, m, "set -eux\n"+o.start()); err != nil {
		return nil, errors.Join(err, m.Close(context.WithoutCancel(ctx)))
	}
	return m, nil
}

// Run runs a shell script in a machine as a guest runs its command: as a unit, in the folder with
// the images if it has one. It returns all that the script said.
func Run(ctx context.Context, m *nspawn.Machine, script string) (string, error) {
	out, err := m.Command(ctx, "systemd-run", "--quiet", "--wait", "--pipe", "--collect", "--property=WorkingDirectory=-"+workDir,
		"sh", "-c", strings.ReplaceAll(script, "$", "$$")).CombinedOutput() // systemd would expand variables
	if err != nil {
		err = fmt.Errorf("run a script on %s: %w\n%s", m.Name, err, out)
	}
	return string(out), err
}
