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

	"github.com/opencontainers/go-digest"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/internal/crio/cgroupagents"
	"github.com/cleave-cri/cleave/internal/snapshotter"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
	"github.com/cleave-cri/cleave/systemd"
	"github.com/cleave-cri/cleave/systemd/install"
	"github.com/cleave-cri/cleave/systemd/install/endpoint"
)

// ErrNothingToDo says that the node has all that is asked for.
var ErrNothingToDo = fmt.Errorf("%w, as these flags and its configuration say", install.ErrInstalled)

// Plan returns the steps from what the node has to what is asked for. It changes nothing on the node. From then on the installer
// works with the mode and the roots that the node will have.
func (i *Installer) Plan(ctx context.Context, o Options) (install.Plan, error) {
	if err := i.installer().Ready(); err != nil {
		return install.Plan{}, err
	}
	if err := CheckSystem(); err != nil {
		return install.Plan{}, withAlternatives(err)
	}
	p, err := i.plan(ctx, o)
	const unchanged = "Nothing was changed"
	if err != nil && !strings.Contains(err.Error(), unchanged) {
		err = fmt.Errorf("%w\n%s", err, unchanged)
	}
	return p, err
}

func (i *Installer) plan(ctx context.Context, o Options) (p install.Plan, _ error) {
	has, err := i.present()
	if err != nil {
		return p, err
	}
	a, err := i.ask(ctx, o, has)
	if err != nil {
		return p, err
	}
	if has.layout != nil && i.offline == nil {
		if other := otherRoot(ctx, has.layout.Root); other != "" {
			return p, errors.New(rootHasChanged(other, *has.layout) + ": " + restoreRoot)
		}
	}
	w, err := want(i.cfg, o, a, has)
	if err != nil {
		return p, err
	}
	if err := i.mayChange(o, w, has); err != nil {
		return p, err
	}
	wish, err := i.spellOut(ctx, o, w, has)
	if err != nil {
		return p, err
	}
	if p, err = i.installer().Change(wish); err != nil {
		return p, err
	}
	if p.Empty() {
		return p, nothingToDo(o, p.Notes)
	}
	if i.offline == nil {
		p.Steps = withPodCheck(p.Steps, wish.Setting.Listen)
	}
	return p, i.lasting(wish.Executable, p)
}

func nothingToDo(o Options, notes []string) error {
	text := ""
	for _, note := range notes {
		text += "\nNote: " + note + "."
	}
	return fmt.Errorf("%w. Nothing was changed.%s\nTo change a setting, edit %s and run `systemctl reload cleave`", ErrNothingToDo, text, o.ConfigPath)
}

// mayChange refuses what would not take effect.
func (i *Installer) mayChange(o Options, w wanted, has present) error {
	otherConfig := filepath.Clean(o.ConfigPath) != config.DefaultPath
	ownContainerd := endpoint.OwnContainerd("/") != nil && i.cfg.Runtime.Endpoint == config.Default().Runtime.Endpoint
	installedWithoutIt := has.installed && has.wrote(o.ConfigPath) == nil
	onOwnSocket := has.installed && has.redirect == nil && has.place == nil
	switch {
	case otherConfig && (i.offline != nil || installedWithoutIt):
		return errOtherConfig
	case w.redirect && onOwnSocket:
		return fmt.Errorf("%w, on its own socket: first run `cleave uninstall --yes`", install.ErrInstalled)
	case i.offline == nil && has.installed && Diverted():
		return errors.New("the kubelet is connected to containerd for a bypass: end that first, with `cleave bypass --off`")
	case i.offline == nil:
		return nil
	case has.installed && w.moves:
		return fmt.Errorf("%w, and no first boot would check the move: leave --offline out, or first run `cleave uninstall --yes`", install.ErrInstalled)
	case ownContainerd && !w.redirect:
		return errors.New("k3s or rke2 starts its own containerd on this node: add --redirect")
	}
	return nil
}

// spellOut adds to the wanted state what only the node can tell: where its program, its kubelet and its containerd are, and what
// their files have to say.
func (i *Installer) spellOut(ctx context.Context, o Options, w wanted, has present) (wish install.Wish, err error) {
	cfg := w.cfg
	wish = install.Wish{
		Root: "/", Mode: string(cfg.Mode), Runtime: cfg.Runtime.Endpoint.Path(), Endpoint: cfg.Listen.Endpoint.String(),
		Setting: settingOf(cfg), Offline: i.offline != nil, Notes: w.notes,
		ConfigPath: o.ConfigPath, Example: config.Example(), ConfiguredMode: string(i.cfg.Mode),
	}
	i.cfg, i.node.cfg = cfg, cfg
	if cfg.Mode == config.ModeCRIO {
		wish.Endpoint = crioEndpoint
	}
	if cfg.Mode == config.ModeCRIO && has.mode() != config.ModeCRIO {
		wish.Notes = append(wish.Notes, notesOfCRIO()...)
	}
	if err := i.addProgram(o, has, &wish); err != nil {
		return wish, err
	}
	if w.split || w.redirect || w.layout != nil {
		wish.ContainerdUnit = containerdUnit
		if o.Containerd, err = i.containerdOf(ctx, o.Containerd, has); err != nil {
			return wish, err
		}
	}
	if err := i.addSockets(ctx, o, w, has, &wish); err != nil {
		return wish, err
	}
	if r := wish.Redirect; r != nil { // the other drop-in is tested together with this one
		o.Containerd.With = map[string][]byte{r.Path: r.DropIn}
	}
	if w.layout != nil {
		if err := i.addDisks(ctx, w, has, &wish); err != nil {
			return wish, err
		}
	}
	if w.split {
		if err := i.addSplit(ctx, o, w, has, &wish); err != nil {
			return wish, err
		}
	}
	if i.offline != nil {
		i.offline.add(ctx, has, i.movesAtOnce, &wish)
	}
	wish.States, err = i.unitStates(ctx, has)
	return wish, err
}

// settingOf is what the units need for a configuration, on any node.
func settingOf(cfg config.Config) systemd.Setting {
	s := systemd.Setting{
		Listen: cfg.Listen.Endpoint.Path(), HostMounts: cfg.Mode == config.ModeCRIO,
		HostFolders: cfg.Reclaim.HostFolders(), MemoryLimitBytes: cfg.Memory.LimitBytes,
	}
	if cfg.Reclaim.Leftovers {
		s.KubeletDir = cfg.Filesystems.NodeFS
	}
	return s
}

// notesOfCRIO are for a node that gets that mode.
func notesOfCRIO() (notes []string) {
	if names := cgroupagents.Running(); len(names) > 0 {
		notes = append(notes, Warning+cgroupagents.Warning(names)+". To avoid that, "+cgroupagents.Remedy)
	}
	if kubelet.UsesKubeadm("/") {
		notes = append(notes, "kubeadm will find two runtimes here, so give its join and reset --cri-socket "+crioEndpoint)
	}
	return notes
}

// addProgram chooses the program for the units. An installed node keeps its own.
func (i *Installer) addProgram(o Options, has present, wish *install.Wish) (err error) {
	switch installed := has.program(); {
	case installed != "":
		wish.Executable = installed
		if o.Program == "" && !isThisProgram(installed) {
			wish.Notes = append(wish.Notes, Warning+"the units go on running "+installed+", which differs from this program: replace it first if it is older")
		}
	case o.Program != "":
		wish.Executable = o.Program
	case i.offline != nil:
		wish.Executable = i.offline.program
	default:
		wish.Executable, err = executable()
	}
	return err
}

// isThisProgram reports whether a file is this process's program, or a copy of it. If that can't be read, it may be.
func isThisProgram(path string) bool {
	own, errOwn := digestOf("/proc/self/exe")
	other, errOther := digestOf(path)
	return errOwn != nil || errOther != nil || own == other
}

func digestOf(path string) (digest.Digest, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close() //nolint:errcheck // it is only read
	return digest.FromReader(f)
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
func (i *Installer) kubelet(ctx context.Context, cfg config.Config, has present) (_ endpoint.Finding, podLogs string, _ error) {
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
	case endpoint.Socket(cfg.Runtime.Endpoint.Path()), endpoint.Socket(cfg.Listen.Endpoint.Path()), endpoint.Socket(cmp.Or(has.kubeletsEndpoint(), cfg.Listen.Endpoint.Path())):
		return f, s.PodLogsDir.Value, nil
	default:
		return f, "", fmt.Errorf("the kubelet uses %s, but runtime.endpoint in cleave's configuration is %s: set both to the same socket", f.Endpoint, cfg.Runtime.Endpoint)
	}
}

// addSplit adds containerd's drop-in for the split snapshotter.
func (i *Installer) addSplit(ctx context.Context, o Options, w wanted, has present, wish *install.Wish) error {
	s := i.cfg.Snapshotter
	if w.layout == nil && (!s.Enabled() || !o.HasConfig) {
		if err := ctdconfig.Splittable(ctx, o.Containerd); err != nil { // before anyone prepares disks for it
			return err
		}
		return fmt.Errorf("%w, in %s; then run `cleave snapshotter init`. Or leave --snapshotter out, and give --images", snapshotter.ErrNotConfigured, o.ConfigPath)
	}
	wish.Setting.Roots = []string{filepath.Clean(s.ImageRoot), filepath.Clean(s.ContainerRoot)}
	wish.Setting.SnapshotterSockets = []string{s.Endpoint.Path(), s.StatusEndpoint.Path()}
	if w.cfg.Mode == config.ModeCRIO && i.offline == nil {
		if err := i.CheckDisks(ctx); err != nil {
			return err
		}
	}
	if kept := i.keptDropIn(ctx, o.Containerd, w, has); kept != nil {
		wish.ContainerdPath, wish.ContainerdDropIn = has.splitDropIn, kept
		return nil
	}
	options, err := snapshotter.ContainerdOptions(i.cfg, cmp.Or(has.splitDropIn, ctdconfig.DropInBeside(o.Containerd.MainFile)), 0)
	if err != nil {
		return err
	}
	if w.layout != nil {
		options.ContainerRoot = w.layout.Containers.Folder
	}
	plan, err := ctdconfig.Examine(ctx, o.Containerd, options)
	if err = cmp.Or(err, plan.Err()); err != nil {
		return err
	}
	wish.ContainerdPath, wish.ContainerdDropIn = plan.Path, plan.Content
	if w.layout != nil { // the layers move with their images
		wish.Notes = append(wish.Notes, slices.DeleteFunc(plan.Notes, func(note string) bool { return strings.HasPrefix(note, ctdconfig.DrainFirst) })...)
		return nil
	}
	wish.Notes = slices.Concat(wish.Notes, i.weaknesses(w.cfg.Mode), plan.Notes)
	if _, err := os.Stat(s.Database); err != nil {
		return fmt.Errorf("the snapshotter's roots are not initialized (%w): run `cleave snapshotter init` first", err)
	}
	if i.offline != nil {
		wish.Notes = append(wish.Notes, "containerd has to unpack or pull its sandbox image "+plan.SandboxImage+" again, which only the first boot can check")
		return nil
	}
	return snapshotter.CheckImages(ctx, i.cfg, plan.SandboxImage)
}

// keptDropIn returns the content of an installed drop-in that does its job; nil if there is none. Writing it anew could give
// another text for the same settings, and so restart containerd for nothing.
func (i *Installer) keptDropIn(ctx context.Context, target ctdconfig.Target, w wanted, has present) []byte {
	if has.splitDropIn == "" {
		return nil
	}
	content, err := os.ReadFile(has.splitDropIn)
	if err != nil {
		return nil
	}
	if w.layout == nil {
		return content
	}
	places, err := ctdconfig.PlacesOf(ctx, target, nil)
	if err != nil || places.SplitRoot != w.layout.Containers.Folder {
		return nil
	}
	return content
}
