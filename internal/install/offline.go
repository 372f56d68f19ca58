package install

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/moby/sys/atomicwriter"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/systemd"
	"github.com/cleave-cri/cleave/systemd/install"
	"github.com/cleave-cri/cleave/systemd/install/endpoint"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

// copiedProgram is where an offline install puts the program in a root that has none.
const copiedProgram = "/usr/local/bin/cleave"

// Root is the files of a node that does not run: an image, or this machine before its kubelet has
// started.
type Root struct {
	// program is cleave's path there; content is set if it has to be written.
	program string
	content []byte
	// booted says that systemd runs on these files.
	booted bool
}

// Enter makes dir the root folder of this process, so that links and containerd's program resolve
// as they will on the node.
func Enter(dir string) (Root, error) {
	if os.Geteuid() != 0 {
		return Root{}, errors.New("this changes files in /etc: run it as root")
	}
	if filepath.Clean(dir) == "/" {
		program, err := executable()
		return Root{program: program, booted: exists(bootedMark)}, err
	}
	if !exists(filepath.Join(dir, "etc")) {
		return Root{}, fmt.Errorf("--root %s has no folder etc: name the root folder of a node", dir)
	}
	own, err := os.ReadFile("/proc/self/exe")
	if err != nil {
		return Root{}, fmt.Errorf("read this program: %w", err)
	}
	if err := syscall.Chroot(dir); err != nil {
		return Root{}, fmt.Errorf("enter %s: %w", dir, err)
	}
	if err := errors.Join(os.Chdir("/"), os.Unsetenv("TMPDIR")); err != nil { // that folder is outside
		return Root{}, err
	}
	for _, program := range []string{systemd.Executable, copiedProgram} {
		if info, err := os.Stat(program); err == nil {
			if !info.Mode().IsRegular() || info.Mode().Perm()&0o100 == 0 || info.Size() == 0 {
				return Root{}, fmt.Errorf("%s in %s is not a program: remove it", program, dir)
			}
			_, err = onlyRoots(program)
			return Root{program: program}, err
		}
	}
	folder := filepath.Dir(copiedProgram)
	for !exists(folder) {
		folder = filepath.Dir(folder)
	}
	_, err = onlyRoots(folder)
	return Root{program: copiedProgram, content: own}, err
}

// NewOffline returns an installer that starts, restarts and waits for nothing.
func NewOffline(cfg config.Config, out io.Writer, root Root) *Installer {
	return &Installer{cfg: cfg, node: node{cfg: cfg, out: out}, out: out, offline: &root}
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// add adds to an install what a node needs that has not joined a cluster yet, and what an operator would not expect.
func (r Root) add(ctx context.Context, has present, restartsContainerd bool, w *install.Wish) {
	if w.Mode == string(config.ModeCRIO) {
		w.KubeletConfig = endpoint.MissingConfig("/")
	}
	if has.installed {
		w.Notes = append(w.Notes, "changes take effect at the next start of each unit")
		return
	}
	if r.content != nil {
		w.Notes = append(w.Notes, "this program is copied to "+r.program+"; for another architecture put its package or program there first")
	}
	for _, unit := range []string{w.ContainerdUnit, w.Kubelet.Service} {
		if r.booted && unit != "" && !restartsContainerd && started(ctx, unit) {
			w.Notes = append(w.Notes, unit+" is running, and uses cleave only after its next start; on a running node leave --offline out")
		}
	}
	w.Notes = append(w.Notes, "when the node starts, "+systemd.FirstBoot+" checks it and uninstalls cleave if it does not work")
}

// run writes the program, runs a plan, and makes a running systemd read the new units.
func (r Root) run(ctx context.Context, plan func() error) error {
	if r.content != nil {
		if err := os.MkdirAll(filepath.Dir(r.program), 0o755); err != nil {
			return err
		}
		if err := atomicwriter.WriteFile(r.program, r.content, 0o755); err != nil {
			return fmt.Errorf("copy the program: %w", err)
		}
	}
	if err := plan(); err != nil || !r.booted {
		return err
	}
	_, err := systemctl(ctx, install.VerbDaemonReload)
	return err
}

// unstarted performs actions on a node that does not run.
type unstarted struct{ node node }

// Perform enables and disables units by their links, as systemctl does. It leaves a move to the first boot, and skips all else.
func (u unstarted) Perform(ctx context.Context, a transaction.Action) error {
	if a.Verb == install.VerbDisks && (a.Args[0] == install.DisksUse || a.Args[0] == install.DisksBack) {
		return u.node.Perform(ctx, a)
	}
	if a.Verb != install.VerbEnable && a.Verb != install.VerbDisable {
		return nil
	}
	for _, name := range a.Args {
		if err := link("/", name, a.Verb == install.VerbEnable); err != nil {
			return fmt.Errorf("%s %s: %w", a.Verb, name, err)
		}
	}
	return nil
}

// link creates or removes the links that enable a unit below a root.
func link(root, name string, enable bool) error {
	unit, err := systemd.Unit(name, systemd.Executable)
	if err != nil {
		return err
	}
	target := filepath.Join(systemd.AdminDir, name)
	if !exists(filepath.Join(root, target)) {
		target = filepath.Join(systemd.VendorDir, name)
	}
	for _, by := range unit.WantedBy() {
		path := filepath.Join(root, systemd.AdminDir, by+".wants", name)
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if !enable {
			_ = os.Remove(filepath.Dir(path)) //nolint:errcheck // it stays unless it is empty
			continue
		}
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.Symlink(target, path)); err != nil {
			return err
		}
	}
	return nil
}
