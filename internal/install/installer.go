// Package install is what `cleave install`, `cleave uninstall` and `cleave bypass` do on a real
// node: it collects the facts that systemd/install needs, and carries out its actions.
package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/internal/crio/cgroupagents"
	"github.com/cleave-cri/cleave/internal/evict/admission"
	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/internal/snapshotter"
	"github.com/cleave-cri/cleave/proxy/unixsock/inplace"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
	"github.com/cleave-cri/cleave/systemd"
	"github.com/cleave-cri/cleave/systemd/install"
	"github.com/cleave-cri/cleave/systemd/install/endpoint"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

// stateName is the folder below the state folder for the journal.
const stateName = "install"

// crioEndpoint is the exact endpoint that a kubelet needs in mode crio: this text decides how it
// measures (KSS-1).
const crioEndpoint = "unix:///var/run/crio/crio.sock"

// Warning begins a note of a plan that must not be missed.
const Warning = "WARNING: "

// Options are the wanted result.
type Options struct {
	// Mode is cri, crio or observe.
	Mode config.Mode
	// Split makes containerd use the split snapshotter.
	Split bool
	// ConfigPath is cleave's configuration file, HasConfig whether it exists.
	ConfigPath string
	HasConfig  bool
	// Redirect makes cleave take containerd's place on its socket.
	Redirect bool
	// Images and Containers are folders on other disks, to which those kinds of containerd's files move; empty for none.
	Images, Containers string
	// ModeIsGiven keeps a move from choosing the mode.
	ModeIsGiven bool
	// Containerd is containerd's configuration; only with Split, Redirect or a move.
	Containerd ctdconfig.Target
}

// Installer works on this node.
type Installer struct {
	cfg  config.Config
	node node
	out  io.Writer
	// offline is nil on a running node.
	offline *Root
	// movesAtOnce says that an offline install restarts containerd, which has started before user data ran.
	movesAtOnce bool
	// ignoresPressure is set by [Installer.IgnorePressure].
	ignoresPressure bool
	// givesUpDisks is set by [Installer.GiveUpDisks].
	givesUpDisks bool
}

// bootedMark exists if systemd runs the node (sd_booted(3)).
const bootedMark = "/run/systemd/system"

// New returns an installer that prints its progress to out.
// byHand says what to do instead on a node that is not run by systemd.
func New(cfg config.Config, out io.Writer, byHand ByHand) (*Installer, error) {
	return newInstaller(cfg, out, bootedMark, byHand)
}

func newInstaller(cfg config.Config, out io.Writer, booted string, byHand ByHand) (*Installer, error) {
	if os.Geteuid() != 0 {
		return nil, errors.New("this changes files in /etc and restarts services: run it as root")
	}
	if _, err := os.Stat(booted); errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("this node does not run systemd. Nothing was changed.\n%s", byHand(cfg))
	}
	return &Installer{cfg: cfg, node: node{cfg: cfg, out: out}, out: out}, nil
}

// ByHand is a manual procedure for a node that is not run by systemd.
type ByHand func(config.Config) string

// UninstallByHand takes cleave off the node.
func UninstallByHand(cfg config.Config) string {
	return fmt.Sprintf(`To undo a manual setup:
  1. set the kubelet's containerRuntimeEndpoint (or --container-runtime-endpoint) to %s, and restart it
  2. stop "cleave serve", and remove it from your service manager
  3. delete %s unless you want to keep cleave's records
%s.`, cfg.Runtime.Endpoint, cfg.StateDir, admission.Caveat)
}

// BypassByHand passes calls through, or ends that.
func BypassByHand(cfg config.Config) string {
	return fmt.Sprintf(`By hand: stop "cleave serve" and run "cleave serve --passthrough --listen %s --runtime-endpoint %s" in its place.
To undo that, stop it and run "cleave serve" again.`, shell.Quote(cfg.Listen.Endpoint.String()), shell.Quote(cfg.Runtime.Endpoint.String()))
}

// InstallByHand puts cleave between the kubelet and the runtime.
func InstallByHand(cfg config.Config) string {
	return fmt.Sprintf(`By hand:
  1. run "cleave serve" as a service: as root, after containerd, before the kubelet, with automatic restarts
  2. set the kubelet's containerRuntimeEndpoint (or --container-runtime-endpoint) to %s, and restart it
  3. run "cleave doctor"
To go back, set the endpoint to %s again, restart the kubelet, then stop cleave.
%s.
Alternatively, %s.`, cfg.Listen.Endpoint, cfg.Runtime.Endpoint, admission.Caveat, AsPod)
}

func (i *Installer) installer() install.Installer {
	in := install.Installer{
		Place:     transaction.Place{Dir: filepath.Join(i.cfg.StateDir, stateName), Root: "/"},
		Performer: i.node,
		Tell:      func(line string) { fmt.Fprintln(i.out, line) },
		InUse:     node{cfg: i.cfg}.unused, // a pod that may be restarted counts as long as it is there
		Repaired:  func() bool { return i.node.disks().HasLeft() },
	}
	if i.offline != nil {
		in.Performer, in.InUse = unstarted{i.node}, nil
	}
	return in
}

// Plan returns what an install would do. It changes nothing.
func (i *Installer) Plan(ctx context.Context, o Options) (install.Plan, error) {
	if err := i.installer().Ready(); err != nil {
		return install.Plan{}, err
	}
	if err := CheckSystem(); err != nil {
		return install.Plan{}, withAlternatives(err)
	}
	installed, err := i.installer().Installed()
	if err != nil {
		return install.Plan{}, err
	}
	var move *plannedMove
	if o.Images != "" || o.Containers != "" {
		if move, err = i.planMove(ctx, &o, installed); err != nil {
			return install.Plan{}, fmt.Errorf("%w\nNothing was changed", err)
		}
	}
	if move != nil && installed != nil {
		return i.moveInstalled(*installed, o, move)
	}
	undone := install.Whole
	if i.offline != nil {
		if installed != nil {
			return i.update(*installed, o)
		}
		if err := i.refuseOffline(o); err != nil {
			return install.Plan{}, fmt.Errorf("%w. Nothing was changed", err)
		}
	}
	partial := installed != nil && install.OnlySnapshotter(*installed)
	if partial && (!o.Split || o.Redirect) {
		return install.Plan{}, errors.New("only the split snapshotter is installed on this node: add --snapshotter split and leave --redirect out, or run `cleave uninstall`. Nothing was changed")
	}
	if installed != nil && !partial {
		if undone, err = i.undone(ctx, *installed, o); err != nil {
			return install.Plan{}, err
		}
		if undone == install.Whole {
			return i.update(*installed, o)
		}
		if undone == install.KubeletWentBack {
			o.Split, o.Redirect = false, false // the installed ones stay
		}
	}
	cfg := i.cfg
	cfg.Mode = o.Mode
	cfg.Settle()
	w := install.Wish{
		Root: "/", Mode: string(o.Mode), Runtime: cfg.Runtime.Endpoint.Path(), Endpoint: cfg.Listen.Endpoint.String(),
		Setting:    settingOf(cfg),
		ConfigPath: o.ConfigPath, Example: config.Example(), ConfiguredMode: string(i.cfg.Mode),
	}
	if o.Mode == config.ModeCRIO {
		w.Endpoint = crioEndpoint
		if names := cgroupagents.Running(); len(names) > 0 {
			w.Notes = append(w.Notes, Warning+cgroupagents.Warning(names)+". To avoid that, "+cgroupagents.Remedy)
		}
		if kubelet.UsesKubeadm("/") {
			w.Notes = append(w.Notes, "kubeadm will find two runtimes here, so give its join and reset --cri-socket "+crioEndpoint)
		}
	}
	if o.Split || o.Redirect || move != nil {
		w.ContainerdUnit = containerdUnit
	}
	if move != nil {
		w.Disks, w.Notes = &move.Disks, append(w.Notes, move.notes...)
	}
	if i.offline != nil {
		w.Executable = i.offline.program
	} else if w.Executable, err = executable(); err != nil {
		return install.Plan{}, err
	}
	if w.ContainerdUnit != "" && i.offline == nil {
		if o.Containerd, err = i.node.containerd(ctx, o.Containerd); err != nil {
			return install.Plan{}, err
		}
	}
	var fixed *fixedRuntime
	if o.Redirect {
		if fixed, err = i.findFixed(ctx); err != nil {
			return install.Plan{}, err
		}
	}
	if o.Mode != config.ModeObserve && fixed == nil {
		if w.Kubelet, w.Setting.PodLogs, err = i.kubelet(ctx, cfg); err != nil {
			return install.Plan{}, err
		}
	}
	switch {
	case fixed != nil:
		if err := i.fixed(o, *fixed, &w); err != nil {
			return install.Plan{}, err
		}
	case o.Redirect:
		if err := i.redirect(ctx, o, &w); err != nil {
			return install.Plan{}, err
		}
		// The other drop-in is tested together with this one.
		o.Containerd.With = map[string][]byte{w.Redirect.Path: w.Redirect.DropIn}
	}
	if o.Split {
		if err := i.split(ctx, o, &w); err != nil {
			return install.Plan{}, err
		}
	}
	if w.Place != nil && cfg.Reclaim.Leftovers {
		w.Setting.KubeletDir = cmp.Or(w.Place.NodeFS, w.Setting.KubeletDir)
	}
	if i.offline != nil {
		if o.Mode == config.ModeCRIO {
			w.KubeletConfig = endpoint.MissingConfig("/")
		}
		w.Notes = append(w.Notes, i.offline.notes(ctx, w, i.movesAtOnce)...)
		return i.lasting(w, install.MakeOffline)
	}
	if w.States, err = i.node.states(ctx); err != nil {
		return install.Plan{}, err
	}
	if partial {
		return i.installer().Complete(*installed, w)
	}
	if installed != nil {
		return i.installer().Mend(*installed, w, undone)
	}
	return i.lasting(w, install.Make)
}

// undone is what other programs have overwritten of an existing install. The error is
// [install.ErrInstalled] if these options can't mend it.
func (i *Installer) undone(ctx context.Context, r transaction.Record, o Options) (install.Undone, error) {
	kubeletConfigured := true
	if mode := r.Note["mode"]; mode != string(config.ModeObserve) && !keepsEndpoint(r) {
		f, err := endpoint.Find("/")
		if err != nil && !errors.Is(err, endpoint.ErrUnknown) {
			return install.Whole, err
		}
		given := i.cfg.Listen.Endpoint.String()
		if mode == string(config.ModeCRIO) {
			given = crioEndpoint
		}
		kubeletConfigured = err != nil || endpoint.Same(f.Endpoint, given)
	}
	undone, err := i.installer().Undone(r, kubeletConfigured)
	if err != nil {
		return undone, err
	}
	if undone != install.NothingLeft {
		// None of our files can repair this.
		if err := i.node.readsDropIns(ctx, r, o.Containerd); err != nil {
			return undone, err
		}
	}
	if undone == install.KubeletWentBack && r.Note["mode"] != string(o.Mode) {
		return undone, alreadyInstalled(o)
	}
	return undone, nil
}

// keepsEndpoint reports whether an install has left the kubelet's endpoint as it was.
func keepsEndpoint(r transaction.Record) bool {
	return r.Note["kubelet"] == "" || edited(r.Steps, ctdconfig.DefaultRedirect) != ""
}

// executable is this program, if only root can replace it.
func executable() (string, error) {
	path, err := os.Executable()
	if err != nil {
		return "", err
	}
	return onlyRoots(path)
}

// onlyRoots resolves the path of a program or its folder, if only root can replace it.
func onlyRoots(path string) (_ string, err error) {
	if path, err = filepath.EvalSymlinks(path); err != nil {
		return "", err
	}
	for at := path; ; at = filepath.Dir(at) {
		info, err := os.Stat(at)
		if err != nil {
			return "", err
		}
		if others := info.Mode().Perm()&0o022 != 0; !rootOwns(info) || others {
			return "", fmt.Errorf("the units would run %s as root, but users other than root may write to %s: move the program to %s first", path, at, systemd.Executable)
		}
		if at == "/" {
			return path, nil
		}
	}
}

// kubelet finds out how the kubelet's runtime endpoint is configured, and checks that against the
// running kubelet. podLogs is its folder of pods' logs, empty if that is unknown.
func (i *Installer) kubelet(ctx context.Context, cfg config.Config) (_ endpoint.Finding, podLogs string, _ error) {
	find := endpoint.Find
	if i.offline != nil {
		find = endpoint.FindOffline
	}
	f, err := find("/")
	if errors.Is(err, endpoint.ErrUnknown) {
		if fixed, err := i.findFixed(ctx); err == nil && fixed != nil && fixed.Name != "" {
			return f, "", fmt.Errorf("%s starts its own containerd on this node: use `cleave install --redirect`. Nothing was changed", fixed.Name)
		}
		return f, "", fmt.Errorf("%w\nNothing was changed. %s", err, InstallByHand(cfg))
	}
	if err != nil {
		return f, "", err
	}
	var s kubelet.Settings
	if i.offline == nil {
		s, err = kubelet.Reader{}.Find(ctx, kubelet.Choice{Endpoints: []string{cfg.Listen.Endpoint.Path()}})
	}
	switch {
	case i.offline != nil:
		s.PodLogsDir.Value = cmp.Or(endpoint.PodLogsDir("/"), cfg.Filesystems.Logs)
	case errors.Is(err, kubelet.ErrNotRunning), errors.Is(err, kubelet.ErrEmbedded):
		s.PodLogsDir.Value = endpoint.PodLogsDir("/")
		f.Notes = append(f.Notes, "no kubelet process was found, so its endpoint "+f.Endpoint+" is taken from its files")
	case err != nil:
		return f, "", fmt.Errorf("read the settings of the running kubelet: %w", err)
	case endpoint.Socket(s.RuntimeEndpoint.Value) != endpoint.Socket(f.Endpoint):
		return f, "", fmt.Errorf("%w: it runs with %s (%s), but its files say %s (%s).\nIf you edited them, restart the kubelet and try again. %s",
			endpoint.ErrUnknown, s.RuntimeEndpoint.Value, s.RuntimeEndpoint.From, f.Endpoint, f.Shape, InstallByHand(cfg))
	}
	switch endpoint.Socket(f.Endpoint) {
	case endpoint.Socket(cfg.Runtime.Endpoint.Path()), endpoint.Socket(cfg.Listen.Endpoint.Path()):
		return f, s.PodLogsDir.Value, nil
	default:
		return f, "", fmt.Errorf("the kubelet uses %s, but runtime.endpoint in cleave's configuration is %s: set both to the same socket", f.Endpoint, cfg.Runtime.Endpoint)
	}
}

// split plans the changes to containerd's configuration.
func (i *Installer) split(ctx context.Context, o Options, w *install.Wish) error {
	if err := ctdconfig.Splittable(ctx, o.Containerd); err != nil { // before anyone prepares disks for it
		return err
	}
	s := i.cfg.Snapshotter
	if w.Disks == nil {
		if !s.Enabled() || !o.HasConfig {
			return fmt.Errorf("%w, in %s; then run `cleave snapshotter init`. Or leave --snapshotter out, and give --images", snapshotter.ErrNotConfigured, o.ConfigPath)
		}
		if _, err := os.Stat(s.Database); err != nil {
			return fmt.Errorf("the snapshotter's roots are not initialized (%w): run `cleave snapshotter init` first", err)
		}
		w.Notes = append(w.Notes, i.weaknesses(o.Mode)...)
	}
	if o.Mode == config.ModeCRIO && i.offline == nil {
		if err := i.CheckDisks(ctx); err != nil {
			return fmt.Errorf("%w. Nothing was changed", err)
		}
	}
	options, err := snapshotter.ContainerdOptions(i.cfg, ctdconfig.DropInBeside(o.Containerd.MainFile), 0)
	if err != nil {
		return err
	}
	plan, err := ctdconfig.Examine(ctx, o.Containerd, options)
	if err == nil {
		err = plan.Err()
	}
	if err != nil {
		return err
	}
	cfg := i.cfg
	cfg.Mode = o.Mode
	switch {
	case w.Disks != nil: // the layers move with their images
		plan.Notes = slices.DeleteFunc(plan.Notes, func(note string) bool { return strings.HasPrefix(note, ctdconfig.DrainFirst) })
	case i.offline != nil:
		w.Notes = append(w.Notes, "containerd has to unpack or pull its sandbox image "+plan.SandboxImage+" again, which only the first boot can check")
	default:
		if err := snapshotter.CheckImages(ctx, cfg, plan.SandboxImage); err != nil {
			return fmt.Errorf("%w\nNothing was changed", err)
		}
	}
	w.ContainerdPath, w.ContainerdDropIn = plan.Path, plan.Content
	w.Notes = append(w.Notes, plan.Notes...)
	w.Setting.Roots = []string{filepath.Clean(s.ImageRoot), filepath.Clean(s.ContainerRoot)}
	w.Setting.SnapshotterSockets = []string{s.Endpoint.Path(), s.StatusEndpoint.Path()}
	return nil
}

// redirect plans how cleave takes containerd's place.
func (i *Installer) redirect(ctx context.Context, o Options, w *install.Wish) error {
	if o.Mode == config.ModeCRIO {
		return fmt.Errorf("--redirect keeps the kubelet's endpoint, but mode crio needs %s: use another mode, or leave --redirect out", crioEndpoint)
	}
	r, plan, err := ctdconfig.ExamineRedirect(ctx, o.Containerd, ctdconfig.RedirectBeside(o.Containerd.MainFile))
	if err == nil {
		err = plan.Err()
	}
	if err != nil {
		return err
	}
	if socket := i.cfg.Runtime.Endpoint.Path(); endpoint.Socket(socket) != endpoint.Socket(r.From) {
		return fmt.Errorf("containerd listens on %s, but runtime.endpoint in cleave's configuration is %s: set both to the same socket", r.From, socket)
	}
	if k := w.Kubelet; k.Service != "" && endpoint.Socket(k.Endpoint) != endpoint.Socket(r.From) {
		return fmt.Errorf("the kubelet is configured for %s (%s), so it would not reach cleave on %s: change its endpoint first, or leave --redirect out", k.Endpoint, k.Shape, r.From)
	}
	moved := i.cfg
	moved.Mode, moved.Listen.Endpoint, moved.Runtime.Endpoint = o.Mode, config.Endpoint(r.From), config.Endpoint(r.To)
	if err := moved.Validate(); err != nil {
		return fmt.Errorf("the resulting configuration is invalid: %w", err)
	}
	var stranded []string
	if i.offline == nil {
		stranded, err = strandedShims("/proc", r)
	}
	if err != nil {
		return fmt.Errorf("could not check whether containerd would lose events of running containers: %w. Nothing was changed", err)
	}
	if len(stranded) > 0 {
		return fmt.Errorf("after the move containerd would not notice when some containers exit. Their shims report to a socket that it would not listen on:\n  %s\n"+
			"Nothing was changed. Drain the node (kubectl drain --ignore-daemonsets), remove the pods that are left (crictl rmp -fa), then try again",
			strings.Join(stranded, "\n  "))
	}
	w.Redirect = &install.Redirect{From: r.From, To: r.To, Path: plan.Path, DropIn: plan.Content}
	w.Runtime, w.Setting.Listen, w.Setting.FolderMode = r.To, r.From, folderMode(filepath.Dir(r.From))
	w.Notes = append(w.Notes, plan.Notes...)
	if i.offline == nil {
		w.Notes = append(w.Notes, "containerd is restarted and does not answer for some seconds; containers keep running")
	}
	w.Notes = append(w.Notes, "to reach containerd directly, use "+r.To)
	return nil
}

// folderMode is the mode of a folder as systemd expects it; empty if it does not exist.
func folderMode(path string) string {
	info, err := os.Stat(path)
	if err != nil {
		return ""
	}
	return fmt.Sprintf("%04o", info.Mode().Perm())
}

// Run executes a plan. After [ErrPressure] the node is as before.
func (i *Installer) Run(ctx context.Context, p install.Plan) error {
	if i.offline != nil {
		if err := i.offline.run(ctx, func() error { return i.installer().Run(ctx, p) }); err != nil || !i.movesAtOnce {
			return err
		}
		fmt.Fprintln(i.out, "restart containerd, which moves its files")
		return i.node.Perform(ctx, transaction.Action{Verb: install.VerbRestart, Args: []string{containerdUnit}})
	}
	if _, err := i.CheckSteps(ctx, p.Steps); err != nil {
		return err
	}
	in := i.installer()
	in.Performer = i.withSecondLook(p.Steps)
	return in.Run(ctx, p)
}

// Resume finishes an interrupted run.
func (i *Installer) Resume(ctx context.Context) error {
	if err := i.checkRemaining(ctx, false); err != nil {
		return err
	}
	return orNotInterrupted(i.installer().Resume(ctx))
}

// Revert undoes an interrupted run.
func (i *Installer) Revert(ctx context.Context) error {
	if err := i.checkRemaining(ctx, true); err != nil {
		return err
	}
	return orNotInterrupted(i.installer().Revert(ctx))
}

func orNotInterrupted(found bool, err error) error {
	if err == nil && !found {
		return errors.New("there is no interrupted run")
	}
	return err
}

// Bypass replaces cleave with the pass-through, or the pass-through with cleave.
func (i *Installer) Bypass(ctx context.Context, off bool) error {
	actions := []transaction.Action{{Verb: install.VerbStart, Args: []string{systemd.Passthrough}}}
	result := "Calls now go to containerd unchanged. `cleave bypass --off` starts cleave again."
	if off {
		result = "cleave is running again. `cleave doctor` checks that the kubelet uses it."
		actions = []transaction.Action{
			{Verb: verbResetFailed, Args: []string{systemd.Service}},
			{Verb: install.VerbStart, Args: []string{systemd.Socket}},
			{Verb: install.VerbStart, Args: []string{systemd.Service}},
		}
	}
	actions = append(actions, transaction.Action{Verb: install.VerbCheck, Args: []string{install.CheckCleave, i.cfg.Listen.Endpoint.Path()}})
	for _, a := range actions {
		if a.Verb != install.VerbCheck {
			fmt.Fprintln(i.out, "systemctl", a)
		}
		if err := i.node.Perform(ctx, a); err != nil {
			return err
		}
	}
	fmt.Fprintln(i.out, result)
	return nil
}

// GiveBack makes a runtime's socket lead to the runtime itself again, after cleave had taken its
// place and no longer listens.
func GiveBack(cfg config.Config, place string) error {
	return inplace.Names{Place: place, Own: cfg.Listen.Endpoint.Path()}.GiveBack()
}

// trimmed is a program's output, for a message.
func trimmed(out []byte) string { return strings.TrimSpace(string(out)) }
