package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/procfs"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/evict/admission"
	"github.com/cleave-cri/cleave/internal/lib/process"
	nodestate "github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/proxy/unixsock"
	"github.com/cleave-cri/cleave/proxy/unixsock/inplace"
	"github.com/cleave-cri/cleave/systemd/install"
	"github.com/cleave-cri/cleave/systemd/install/endpoint"
)

// A distribution that starts containerd as its own child, or with its own command, with the socket
// on the command line or in a generated file: no configuration of ours changes that.
type distribution nodestate.Distribution

func distributions() (out []distribution) {
	for _, d := range nodestate.Distributions() {
		out = append(out, distribution(d))
	}
	return out
}

// RunsKubelet reports whether a process is a kubelet or has one inside: in k3s it is k3s itself, in
// microk8s all of Kubernetes.
func RunsKubelet(pid int) bool {
	return slices.ContainsFunc([]string{"kubelet", "k3s-server", "k3s-agent", "k3s", "kubelite"}, process.ProgramOf(pid).Is)
}

// fixedRuntime is a containerd whose socket can't be moved.
type fixedRuntime struct {
	distribution
	parent string
	// service is the unit of the kubelet that is connected to it, empty if there is none.
	service string
	// unknown says why the connected processes can't be found.
	unknown string
}

// findFixed looks for such a containerd at the configured path and where distributions have it; nil
// if there is none.
func (i *Installer) findFixed(ctx context.Context) (*fixedRuntime, error) {
	candidates := distributions()
	if i.offline != nil {
		if endpoint.OwnContainerd("/") != nil {
			return &fixedRuntime{distribution: candidates[0]}, nil
		}
		return nil, nil
	}
	if chosen := i.cfg.Runtime.Endpoint; chosen != config.Default().Runtime.Endpoint {
		at := slices.IndexFunc(candidates, func(d distribution) bool { return d.Socket == chosen.Path() })
		if at < 0 {
			candidates = []distribution{{Socket: chosen.Path()}}
		} else {
			candidates = candidates[at : at+1]
		}
	}
	for _, d := range candidates {
		pid := unixsock.Listener(ctx, d.Socket)
		if pid == 0 {
			continue // nothing answers there
		}
		args, err := words(filepath.Join("/proc", strconv.Itoa(pid), "cmdline"))
		if err != nil {
			return nil, fmt.Errorf("look at the runtime on %s: %w", d.Socket, err)
		}
		if !d.fixes(process.Identify("/proc", pid, args)) {
			continue
		}
		f := &fixedRuntime{distribution: d, parent: parentOf(pid)}
		callers, err := unixsock.Callers(d.Socket)
		if err != nil {
			f.unknown = err.Error()
		}
		for _, c := range callers {
			if RunsKubelet(c.PID) {
				f.service = serviceOf(c.PID)
			}
		}
		return f, nil
	}
	return nil, nil
}

// fixes reports whether no configuration of ours can move the socket of a running
// program. k3s and rke2 may set it in the file that they generate at each start, and k3s
// overwrites its child's arguments with "containerd ".
func (d distribution) fixes(program process.Program) bool {
	return hasAddressFlag(program) || d.Name != "" && program.Is("containerd")
}

// hasAddressFlag reports whether a containerd has its socket on the command line, which overrides
// its configuration (containerd, cmd/containerd/command).
func hasAddressFlag(program process.Program) bool {
	if !program.Is("containerd") {
		return false
	}
	return slices.ContainsFunc(program.Args[1:], func(a string) bool {
		name, _, _ := strings.Cut(a, "=")
		return name == "-a" || name == "--address" || name == "-address"
	})
}

// parentOf is the name of the program that a process's parent runs.
func parentOf(pid int) string {
	stat, err := process.Read(pid, procfs.Proc.Stat)
	if err != nil {
		return ""
	}
	return process.ProgramOf(stat.PPID).Name
}

// serviceOf is the systemd service of a process, by its cgroup.
func serviceOf(pid int) string {
	groups, err := process.Read(pid, procfs.Proc.Cgroups)
	if err != nil {
		return ""
	}
	for _, group := range groups {
		for part := range strings.SplitSeq(group.Path, "/") {
			if strings.HasSuffix(part, ".service") {
				return part
			}
		}
	}
	return ""
}

// fixed plans how cleave takes the place of a containerd that can't be moved.
func (i *Installer) fixed(to wanted, f fixedRuntime, w *install.Wish) error {
	if to.split {
		return fmt.Errorf("another program generates the configuration of the containerd on %s. Install cleave without --snapshotter, "+
			"then add the output of `cleave containerd-config` to that program's template", f.Socket)
	}
	own := config.Default().Listen.Endpoint.Path()
	if !strings.HasPrefix(f.Socket, "/run/") {
		own = filepath.Join(filepath.Dir(f.Socket), "cleave.sock") // a hard link needs the same filesystem
	}
	behind := inplace.Behind(f.Socket)
	moved := i.cfg
	moved.Listen.Endpoint, moved.Runtime.Endpoint = config.Endpoint(own), config.Endpoint(behind)
	if err := moved.Validate(); err != nil {
		return fmt.Errorf("the resulting configuration is invalid: %w", err)
	}
	place := install.Place{Socket: f.Socket, Behind: behind, Kubelet: f.service}
	if i.cfg.Filesystems.NodeFS == config.Default().Filesystems.NodeFS {
		place.NodeFS = f.NodeFS
	}
	takePlace(place, own, w)
	setter := cmp.Or(f.Name, "its command line")
	if f.parent != "" && f.parent != "systemd" {
		setter = f.parent
	}
	w.Notes = append(w.Notes,
		"containerd's socket can't be moved, because "+setter+" sets it",
		"each time containerd starts, its socket and cleave's exchange their names",
		"when cleave.socket stops, "+f.Socket+" leads to containerd again",
		"to reach containerd directly, use "+behind)
	switch {
	case i.offline != nil:
	case f.unknown != "":
		w.Notes = append(w.Notes, "could not find out which kubelet is connected to containerd ("+f.unknown+"): restart it, so that it connects to cleave. "+admission.Caveat)
	case f.service == "":
		w.Notes = append(w.Notes, "no kubelet service was found: if a kubelet is running, restart it, so that it connects to cleave. "+admission.Caveat)
	default:
		w.Notes = append(w.Notes, f.service+" is restarted, because its kubelet is already connected to containerd; containers keep running")
	}
	return nil
}

// leadsToCleave reports whether callers of a runtime's socket reach cleave, and no kubelet is
// connected directly.
func leadsToCleave(place, own string) func(context.Context) error {
	return func(context.Context) error {
		at, err := unixsock.IDOf(place)
		if err != nil {
			return err
		}
		if want, err := unixsock.IDOf(own); err != nil || at != want {
			return errors.Join(err, fmt.Errorf("%s does not lead to cleave", place))
		}
		callers, err := unixsock.Callers(inplace.Behind(place))
		if err != nil {
			return nil // the kernel can't report it: the plan says so
		}
		for _, c := range callers {
			if RunsKubelet(c.PID) {
				return fmt.Errorf("%s (pid %d) is connected to the runtime, bypassing cleave", c.Name, c.PID)
			}
		}
		return nil
	}
}
