package scenarionode

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"

	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/scenario"
)

// aboutFile describes a lab, in its folder.
const aboutFile = "lab.json"

// About describes a kept lab.
type About struct {
	Dir    string
	MadeAt time.Time
	Title  string
	Layout string
	Mode   string
	// Kubelet says that there is a real kubelet; the node is then in namespaces of its own.
	Kubelet bool
	Disks   []DiskAbout
	// The addresses and files of its parts.
	Containerd, Listen, Control, Config, Kubeconfig, Snapshotter string
	// Programs are the folders for PATH.
	Programs []string
	// Pids are the processes that it needs.
	Pids map[string]int
}

// DiskAbout is one of its filesystems.
type DiskAbout struct {
	Name, FS, Path, Device string
	SizeBytes              int64
	Roles                  []string
}

// About describes the node.
func (n *Node) About() About {
	cfg := n.Cleave.Config()
	a := About{
		Dir: n.run.Dir(), MadeAt: time.Now().UTC().Truncate(time.Second), Title: n.Scenario.Title, Layout: Layout(n.Scenario.Layout), Mode: string(n.Mode),
		Containerd: n.Runtime.Endpoint(), Listen: n.Cleave.Endpoint(), Control: cfg.Control.Endpoint.Path(), Config: n.Cleave.ConfigFile(),
		Programs: []string{filepath.Dir(n.o.Programs.Cleave), filepath.Dir(n.o.Programs.Containerd)},
		Pids:     map[string]int{"containerd": n.Runtime.PID()},
	}
	if n.Kubelet != nil {
		a.Kubelet, a.Kubeconfig = true, n.Kubelet.Kubeconfig()
		a.Pids["kubelet"] = n.Kubelet.PID()
		maps.Copy(a.Pids, n.ControlPlane.PIDs())
	} else {
		a.Kubeconfig = n.FakeKubelet.Kubeconfig()
		a.Pids["fake kubelet"] = n.FakeKubelet.PID()
	}
	if n.split() {
		a.Snapshotter = cfg.Snapshotter.StatusEndpoint.Path()
		a.Pids["snapshotter"] = n.Split.PID()
	}
	for _, f := range n.Scenario.Filesystems {
		d := n.Disks[f.Name]
		a.Disks = append(a.Disks, DiskAbout{Name: f.Name, FS: string(d.FS()), Path: d.Path(), Device: d.Device(), SizeBytes: f.SizeBytes, Roles: roles(n.Scenario.Layout, f.Name)})
	}
	return a
}

func roles(l scenario.Layout, filesystem string) (out []string) {
	for _, r := range []struct{ name, on string }{{"nodefs", l.NodeFS}, {"imagefs", l.ImageFS}, {"containerfs", l.ContainerFS}} {
		if r.on == filesystem {
			out = append(out, r.name)
		}
	}
	return out
}

// Keep leaves the node running until `cleave lab down`.
func (n *Node) Keep(ctx context.Context) (About, error) {
	a := n.About()
	text, err := json.MarshalIndent(a, "", "  ")
	if err != nil {
		return a, fmt.Errorf("keep the lab: %w", err)
	}
	if err := os.WriteFile(filepath.Join(a.Dir, aboutFile), append(text, '\n'), 0o600); err != nil {
		return a, fmt.Errorf("keep the lab: %w", err)
	}
	return a, errors.Join(n.keepRegistry(ctx), n.run.Keep(ctx))
}

// Kept lists the kept labs. For a lab whose description is lost only its folder is set.
func Kept() ([]About, error) {
	dirs, err := cleanup.Kept(cleanup.Options{})
	if err != nil {
		return nil, err
	}
	var out []About
	for _, dir := range dirs {
		text, err := os.ReadFile(filepath.Join(dir, aboutFile))
		if errors.Is(err, os.ErrNotExist) {
			continue // a kept run of another kind
		}
		if err != nil {
			return nil, fmt.Errorf("read about the lab in %s: %w", dir, err)
		}
		a := About{}
		if json.Unmarshal(text, &a) != nil {
			a = About{}
		}
		a.Dir = dir
		out = append(out, a)
	}
	return out, nil
}

// Broken are the processes of a lab that have ended.
func (a About) Broken() (out []string) {
	for _, name := range slices.Sorted(maps.Keys(a.Pids)) {
		if !a.alive(a.Pids[name]) {
			out = append(out, name)
		}
	}
	return out
}

// alive says whether a process belongs to the lab.
func (a About) alive(pid int) bool {
	// Check the mark by which lab/cleanup recognizes processes: the ID may have been reused.
	environ, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid))
	return err == nil && strings.Contains(string(environ), a.Dir)
}

// inside returns the arguments that run a command in the node's namespaces.
func (a About) inside(command []string) ([]string, error) {
	if !a.Kubelet {
		return command, nil
	}
	for _, name := range slices.Sorted(maps.Keys(a.Pids)) {
		if pid := a.Pids[name]; a.alive(pid) {
			return append([]string{"nsenter", fmt.Sprintf("--target=%d", pid), "--mount", "--net", "--ipc"}, command...), nil
		}
	}
	return nil, errors.New("no process of the lab is running, so its namespaces are gone: remove it with `cleave lab down`")
}

// Write prints a lab and how to use it.
func (a About) Write(w io.Writer) {
	kubelet := ""
	if a.Kubelet {
		kubelet = ", a real kubelet"
	}
	fmt.Fprintf(w, "lab %s: layout %s, mode %s%s, made %s\n\n", filepath.Base(a.Dir), a.Layout, a.Mode, kubelet, a.MadeAt.Local().Format(time.DateTime))
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, d := range a.Disks {
		fmt.Fprintf(t, "  %s\t%s\t%s\t%s\t%s\t%s\n", d.Name, termtext.Bytes(uint64(max(0, d.SizeBytes))), d.FS, d.Device, strings.Join(d.Roles, ", "), d.Path)
	}
	_ = t.Flush() //nolint:errcheck // only output
	if broken := a.Broken(); len(broken) > 0 {
		fmt.Fprintf(w, "\n! has ended: %s; take the lab down with `cleave lab down`\n", strings.Join(broken, ", "))
	}
}

// Hints prints what can be done with a running lab.
func (a About) Hints(w io.Writer) {
	crictl := "crictl --runtime-endpoint " + shell.Quote(a.Listen) + " ps"
	if a.Kubelet {
		// The node is in namespaces of its own, with that socket at a fixed path there.
		crictl = "cleave lab shell -- crictl ps"
	}
	fmt.Fprintf(w, `
  cleave lab shell                          a shell in which crictl, ctr and cleave use this lab
  cleave status --control %s
  %s
  cleave lab down                           ends it and removes everything
`, shell.Quote(a.Control), crictl)
}

// down ends and removes all kept labs, and the remains of killed ones. It returns the folders of
// the kept ones.
func down(ctx context.Context, log io.Writer) ([]string, error) {
	kept, err := Kept()
	if err != nil {
		return nil, err
	}
	var gone []string
	var errs []error
	for _, a := range kept {
		if err := cleanup.Clean(ctx, a.Dir); err != nil {
			errs = append(errs, err)
			continue
		}
		gone = append(gone, a.Dir)
	}
	_, dead, err := cleanup.Left(ctx, cleanup.Options{})
	if err != nil {
		return gone, errors.Join(append(errs, err)...)
	}
	errs = append(errs, cleanup.RemoveStale(ctx, cleanup.Options{Log: log}))
	for _, dir := range dead {
		if _, err := os.Lstat(dir); err == nil {
			errs = append(errs, fmt.Errorf("an earlier lab could not be removed from %s: end what uses it, and try again", dir))
		}
	}
	had, _, err := cleanup.Left(ctx, cleanup.Options{})
	for _, dir := range had {
		if !slices.Contains(dead, dir) {
			fmt.Fprintf(log, "not removed: %s, which another process uses or is still removing\n", dir)
		}
	}
	return gone, errors.Join(append(errs, err)...)
}

// ErrNone says that no lab is up.
var ErrNone = errors.New("no lab is running: create one with `cleave lab up`")

// CommandError says that a command in the lab's shell ended with a code other than 0. The command
// has printed the reason itself.
type CommandError struct{ Code int }

// Error implements error.
func (e CommandError) Error() string { return fmt.Sprintf("the command ended with %d", e.Code) }

// Shell runs a command, or a shell, in which the usual tools use the lab.
func Shell(ctx context.Context, command []string, in io.Reader, out, errOut io.Writer) error {
	kept, err := Kept()
	if err != nil {
		return err
	}
	if len(kept) == 0 {
		return ErrNone
	}
	a := kept[0]
	if a.Containerd == "" { // a tool without an address may reach another containerd
		return fmt.Errorf("the description of the lab in %s is lost: remove it with `cleave lab down`", a.Dir)
	}
	if len(command) == 0 {
		shell := os.Getenv("SHELL")
		if shell == "" {
			shell = "/bin/sh"
		}
		command = []string{shell}
	}
	name := command[0]
	// exec would search this process's PATH, and find the machine's cleave or none.
	if i := slices.IndexFunc(a.Programs, func(dir string) bool { return isFile(filepath.Join(dir, name)) }); i >= 0 && !strings.Contains(name, "/") {
		command = append([]string{filepath.Join(a.Programs[i], name)}, command[1:]...)
	}
	if command, err = a.inside(command); err != nil {
		return err
	}
	// Ctrl-C is for the command, which gets it from the terminal, too, and must not end ctx. A
	// request to end this program also ends the command, by SIGHUP, because a shell ignores
	// SIGTERM.
	cmd := exec.CommandContext(context.WithoutCancel(ctx), command[0], command[1:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = in, out, errOut
	asked := make(chan os.Signal, 1)
	signal.Notify(asked, syscall.SIGTERM)
	defer func() { signal.Stop(asked); close(asked) }()
	cmd.Env = append(os.Environ(),
		"PATH="+strings.Join(append(a.Programs, os.Getenv("PATH")), ":"),
		"CLEAVE_LAB="+a.Dir, "CLEAVE_CONFIG="+a.Config, "CLEAVE_CONTROL="+a.Control,
		"CONTAINER_RUNTIME_ENDPOINT="+a.Listen, "IMAGE_SERVICE_ENDPOINT="+a.Listen,
		"CONTAINERD_ADDRESS="+strings.TrimPrefix(a.Containerd, "unix://"), "CONTAINERD_NAMESPACE=k8s.io",
		"KUBECONFIG="+a.Kubeconfig, "PS1=(cleave lab) \\w # ",
	)
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	go func() {
		for range asked {
			_ = cmd.Process.Signal(syscall.SIGHUP) //nolint:errcheck // it may have ended already
		}
	}()
	err = cmd.Wait()
	var ended *exec.ExitError
	if errors.As(err, &ended) && ended.Exited() {
		return CommandError{Code: ended.ExitCode()}
	}
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}
