package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/cleave-cri/cleave/internal/evict/admission"
	"github.com/cleave-cri/cleave/internal/lib/process"
	"github.com/cleave-cri/cleave/internal/snapshotter"
	"github.com/cleave-cri/cleave/proxy/unixsock"
	"github.com/cleave-cri/cleave/proxy/unixsock/inplace"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
	"github.com/cleave-cri/cleave/systemd/install"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

// containerdUnit is the service of a containerd that systemd starts.
const containerdUnit = "containerd.service"

// containerd is the program that a restart of the unit would start, and its main configuration
// file; paths that the operator has named take precedence.
func (n node) containerd(ctx context.Context, named ctdconfig.Target) (ctdconfig.Target, error) {
	p, err := properties(ctx, containerdUnit, "ExecStart", "MainPID")
	if err != nil {
		return named, err
	}
	program, args := commandOf(p["ExecStart"])
	if slices.ContainsFunc(args, func(arg string) bool { return strings.Contains(arg, "$") }) && p["MainPID"] != "0" {
		// The values of variables are known from the running process.
		if args, err = words(filepath.Join("/proc", p["MainPID"], "cmdline")); err != nil {
			return named, err
		}
	}
	if named.Containerd == "" || named.Containerd == "containerd" && program != "" {
		named.Containerd = program
	}
	if file := ctdconfig.MainFileOf(args); named.MainFile == "" || named.MainFile == ctdconfig.DefaultMainFile && file != "" {
		named.MainFile = file
	}
	if named.MainFile == "" {
		named.MainFile = ctdconfig.DefaultMainFile
	}
	return named, nil
}

// errNoContainerdUnit says that systemd does not start this node's containerd.
var errNoContainerdUnit = errors.New("this node has no " + containerdUnit)

// containerdPlaces says where the containerd that a restart of the unit would start keeps its files.
func (n node) containerdPlaces(ctx context.Context, named ctdconfig.Target) (ctdconfig.Places, error) {
	p, err := properties(ctx, containerdUnit, "ExecStart")
	if err != nil {
		return ctdconfig.Places{}, err
	}
	_, args := commandOf(p["ExecStart"])
	if args == nil {
		return ctdconfig.Places{}, errNoContainerdUnit
	}
	target, err := n.containerd(ctx, named)
	if err != nil {
		return ctdconfig.Places{}, err
	}
	return ctdconfig.PlacesOf(ctx, target, args)
}

// commandOf reads the command from what systemctl shows of ExecStart: { path=/usr/bin/containerd ;
// argv[]=/usr/bin/containerd --config /x ; … }
func commandOf(shown string) (program string, args []string) {
	for part := range strings.SplitSeq(strings.Trim(shown, "{ }"), " ; ") {
		if v, ok := strings.CutPrefix(part, "path="); ok {
			program = v
		}
		if v, ok := strings.CutPrefix(part, "argv[]="); ok {
			args = strings.Fields(v)
		}
	}
	return program, args
}

// containerdOf is [node.containerd] for an install. It returns an error if containerd's main file was rewritten since an earlier
// one and no longer imports cleave's drop-ins, which none of cleave's files can repair.
func (i *Installer) containerdOf(ctx context.Context, target ctdconfig.Target, has present) (_ ctdconfig.Target, err error) {
	if has.place != nil {
		return target, nil
	}
	if i.offline == nil {
		if target, err = i.node.containerd(ctx, target); err != nil {
			return target, err
		}
	}
	for _, dropIn := range append(editedAll(has.record.Steps, ctdconfig.DefaultRedirect), editedAll(has.record.Steps, ctdconfig.DefaultDropIn)...) {
		unread, err := ctdconfig.Unread(target.MainFile, dropIn)
		if err != nil {
			return target, err
		}
		if unread != "" {
			return target, fmt.Errorf("%w, but %s\nThen restart containerd, which may restart the kubelet. %s", install.ErrInstalled, unread, admission.Caveat)
		}
	}
	return target, nil
}

// servable returns why containerd must not be restarted: with its files as they are, or as they
// will be after steps that restart it, the kubelet would have no runtime.
func (n node) servable(ctx context.Context, steps []transaction.Step) error {
	target, err := n.containerd(ctx, ctdconfig.Target{})
	if err != nil {
		return err
	}
	restarts := steps == nil
	target.With = map[string][]byte{}
	for _, s := range steps {
		if e := s.Edit; e != nil {
			target.With[e.Path] = nil
			if e.After != nil {
				target.With[e.Path] = *e.After
			}
		}
		restarts = restarts || slices.ContainsFunc(s.Do, func(a transaction.Action) bool {
			return a.Verb == install.VerbRestart && slices.Contains(a.Args, containerdUnit)
		})
	}
	if !restarts || target.Containerd == "" {
		return nil
	}
	if err := ctdconfig.Mentions(target); err != nil {
		return fmt.Errorf("%w\nThese are copies of cleave's settings, as `containerd config migrate` makes them. Change them first; that needs no restart", err)
	}
	_, err = ctdconfig.Servable(ctx, target)
	return err
}

// keepsImages refuses a plan that takes the split snapshotter from containerd, if images would not
// work without it. If that is unknown, the plan gets a note: an uninstall has to stay possible.
func (n node) keepsImages(ctx context.Context, p install.Plan) (install.Plan, error) {
	dropIn := edited(p.Steps, ctdconfig.DefaultDropIn)
	if dropIn == "" {
		return p, nil
	}
	_, err := n.lostImages(ctx, dropIn, n.restarts != nil)
	if errors.Is(err, snapshotter.ErrImages) {
		return p, fmt.Errorf("%w\nNothing was changed", err)
	}
	if err != nil {
		p.Notes = append(p.Notes, "could not check that containerd can unpack its images again: "+err.Error())
	}
	return p, nil
}

// lostImages checks the images for a containerd without a drop-in; empty names the usual one. With removes, those
// that can be pulled again are no error, and it returns their IDs.
func (n node) lostImages(ctx context.Context, dropIn string, removes bool) ([]string, error) {
	target, err := n.containerd(ctx, ctdconfig.Target{})
	if err != nil {
		return nil, err
	}
	return snapshotter.CheckImagesWithout(ctx, n.cfg, target, cmp.Or(dropIn, ctdconfig.DropInBeside(target.MainFile)), removes)
}

// edited is the path of the drop-in with a usual one's name that steps change; empty if none.
func edited(steps []transaction.Step, usual string) string { return cmp.Or(editedAll(steps, usual)...) }

func editedAll(steps []transaction.Step, usual string) (paths []string) {
	for _, s := range steps {
		if s.Edit != nil && filepath.Base(s.Edit.Path) == filepath.Base(usual) {
			paths = append(paths, s.Edit.Path)
		}
	}
	return paths
}

// PassOnHangup sends SIGHUP to the containerd behind cleave, if its configuration has changed since its start. Tools such as
// NVIDIA's make containerd restart by sending that signal to the process that answers on its socket, which is cleave after an
// install with --redirect.
func PassOnHangup(ctx context.Context, runtimeSocket string) (sent bool, _ error) {
	if runtimeSocket != inplace.Behind(runtimeSocket) {
		return false, nil
	}
	socket, err := os.Stat(runtimeSocket) // containerd creates it at each start
	pid := unixsock.Listener(ctx, runtimeSocket)
	if err != nil || pid == 0 {
		return false, nil // then it reads its files when it starts
	}
	mainFile := cmp.Or(ctdconfig.MainFileOf(process.ProgramOf(pid).Args), ctdconfig.DefaultMainFile)
	if serviceOf(pid) != containerdUnit {
		return false, fmt.Errorf("only %s is known to start again after that signal", containerdUnit)
	}
	if changed, err := ctdconfig.ChangedSince(mainFile, socket.ModTime()); err != nil || !changed {
		return false, err
	}
	return true, syscall.Kill(pid, syscall.SIGHUP)
}
