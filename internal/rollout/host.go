package rollout

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/crio"
	nodeinstall "github.com/cleave-cri/cleave/internal/install"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node/kubeletapi"
	"github.com/cleave-cri/cleave/systemd"
)

// host is the node that this process runs on.
type host struct {
	out      io.Writer
	restarts *nodeinstall.Restarts
	// approved are the UIDs of the pods that may be restarted. recreated names those that were restarted or evicted, and static
	// the static ones among them.
	approved          map[string]bool
	recreated, static []string
	// cordoned says that the node may have been cordoned, evicted that a pod was evicted.
	cordoned, evicted bool
}

var _ node = (*host)(nil)

func newHost(out io.Writer) *host {
	h := &host{out: out, approved: map[string]bool{}}
	h.restarts = &nodeinstall.Restarts{May: func(p nodeinstall.Pod) bool { return h.approved[p.UID] || alwaysRestarted(p) }}
	return h
}

// installer works with the configuration that is on the node now.
func (h *host) installer() (*nodeinstall.Installer, config.Config, error) {
	cfg, err := config.Load(config.DefaultPath)
	if errors.Is(err, config.ErrMissing) {
		cfg, err = config.Default(), nil
	}
	if err != nil {
		return nil, cfg, err
	}
	cfg = nodeinstall.WithLayout(cfg, config.DefaultPath)
	in, err := nodeinstall.New(cfg, h.out, nodeinstall.InstallByHand)
	if err == nil {
		in.Allow(h.restarts)
	}
	return in, cfg, err
}

// run runs a command. The error has what it wrote to its standard error.
func (h *host) run(ctx context.Context, command ...string) error {
	var said bytes.Buffer
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Stdout, cmd.Stderr = h.out, io.MultiWriter(h.out, &said)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // an install then undoes itself
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s %s: %s", filepath.Base(command[0]), command[1], cmp.Or(strings.TrimPrefix(strings.TrimSpace(said.String()), "cleave: "), err.Error()))
	}
	return nil
}

func isActive(ctx context.Context, unit string) bool {
	return exec.CommandContext(ctx, "systemctl", "is-active", "--quiet", unit).Run() == nil
}

func (h *host) installed() bool {
	in, _, err := h.installer()
	return err == nil && in.Touched()
}

func (h *host) partial() bool {
	in, _, err := h.installer()
	return err == nil && in.Partial()
}

func (h *host) moved() bool {
	in, _, err := h.installer()
	return err == nil && in.Moved()
}

func (h *host) unfinished() bool {
	in, _, err := h.installer()
	return err == nil && in.UnfinishedSplit()
}

func (h *host) recover(ctx context.Context) (uninstalling bool, _ error) {
	in, _, err := h.installer()
	if err != nil {
		return false, err
	}
	for {
		uninstalling, err := in.Recover(ctx)
		pause := lookEvery
		switch {
		case errors.Is(err, nodeinstall.ErrBusy): // someone may be resuming or reverting it by hand
		case errors.Is(err, nodeinstall.ErrPressure):
			fmt.Fprintln(h.out, "waiting:", err)
			pause = checkEvery
		default:
			return uninstalling, err
		}
		if !wait.For(ctx, pause, nil) {
			return uninstalling, err
		}
	}
}

func (h *host) admit(ctx context.Context, cfg config.Config, flags []string, how way) error {
	folders := []string{filepath.Dir(systemd.Executable), systemd.VendorDir, filepath.Dir(config.DefaultPath)}
	if !h.installed() {
		folders = append(folders, Dir, cfg.StateDir)
	}
	if err := nodeinstall.CheckSystem(folders...); errors.Is(err, nodeinstall.ErrUnfit) {
		return unchanged{unfit, err}
	}
	in, err := nodeinstall.New(cfg, h.out, nodeinstall.InstallByHand)
	if err != nil {
		return err
	}
	if k, err := in.Kubelet(ctx); err == nil && cfg.Mode != config.ModeObserve {
		if why := nodeinstall.ImagesBypass(k); why != "" {
			return unchanged{unfit, errors.New(why)}
		}
	}
	o := optionsOf(flags)
	switch {
	case how == inPlace, moves(o) && !h.installed():
		return block(h.dryRun(ctx, cfg, o))
	case how == reinstall && moves(o):
		return block(in.CheckFolders(ctx, o))
	case moves(o) || !cfg.Snapshotter.Enabled():
		return nil
	}
	if err = checkRoots(cfg.Snapshotter); err == nil && cfg.Mode == config.ModeCRIO {
		err = in.CheckDisks(ctx)
	}
	if err == nil && !in.HasSplit() {
		err = in.PrepareImages(ctx)
	}
	return block(err)
}

// dryRun returns why `cleave install` would refuse, with a configuration that is not on the node yet.
func (h *host) dryRun(ctx context.Context, cfg config.Config, o nodeinstall.Options) error {
	in, err := nodeinstall.New(nodeinstall.WithLayout(cfg, config.DefaultPath), h.out, nodeinstall.InstallByHand)
	if err != nil {
		return err
	}
	o.Mode, o.Program = cfg.Mode, systemd.Executable
	plan, err := in.Plan(ctx, o)
	if errors.Is(err, nodeinstall.ErrNothingToDo) {
		return nil
	}
	if err == nil {
		_, err = in.CheckSteps(ctx, plan.Steps)
	}
	return err
}

func (h *host) mayInstall(ctx context.Context, cfg config.Config, flags []string, programBytes int) error {
	in, err := nodeinstall.New(cfg, h.out, nodeinstall.InstallByHand)
	if err != nil {
		return err
	}
	o := optionsOf(flags)
	o.Mode = cfg.Mode
	return in.CheckInstall(ctx, o, int64(programBytes))
}

func (h *host) mayCopy(ctx context.Context, cfg config.Config, programBytes int, rollback bool) error {
	in, err := nodeinstall.New(cfg, h.out, nodeinstall.InstallByHand)
	if err != nil {
		return err
	}
	return in.CheckRoom(ctx, nodeinstall.Copies{Bytes: map[string]int64{systemd.Executable: int64(programBytes)}, First: !h.installed(), Rollback: rollback})
}

func (h *host) mayUninstall(ctx context.Context) error {
	in, _, err := h.installer()
	if err != nil {
		return err
	}
	return in.CheckUninstall(ctx)
}

// runInstall runs `cleave install`. It checks for pressure itself: before, because the installed program may be an older one
// that does not, and after a failure, to tell a refusal from a fault.
func (h *host) runInstall(ctx context.Context, cfg config.Config, flags []string) error {
	if err := h.mayInstall(ctx, cfg, flags, 0); err != nil {
		return err
	}
	if err := h.run(ctx, append([]string{systemd.Executable, "install", "--yes"}, flags...)...); err != nil {
		return cmp.Or(h.mayInstall(ctx, cfg, flags, 0), err)
	}
	return nil
}

func (h *host) mend(ctx context.Context, flags []string, despiteBypass bool) error {
	in, _, err := h.installer()
	switch {
	case err != nil:
		return err
	case isActive(ctx, systemd.Passthrough) && !despiteBypass:
		return errors.New("calls pass through unchanged, after `cleave bypass` or because cleave has failed: see `journalctl -u cleave`, then run `cleave bypass --off`")
	}
	undone := in.Undone(ctx)
	if len(undone) == 0 {
		return nil
	}
	fmt.Fprintln(h.out, "mending the install:", strings.Join(undone, "; "))
	if err := h.converge(ctx, flags); errors.Is(err, nodeinstall.ErrPressure) {
		return fmt.Errorf("%s\nMending that has to wait, because %w", strings.Join(undone, "; "), err)
	} else if err != nil {
		return fmt.Errorf("%s\nMending that has failed: %w", strings.Join(undone, "; "), err)
	}
	return nil
}

// install runs the installed program, because the units get the path of the one that writes them.
func (h *host) install(ctx context.Context, flags []string) error {
	_, cfg, err := h.installer()
	if err == nil {
		err = h.run(ctx, "systemctl", "daemon-reload")
	}
	if err == nil && cfg.Snapshotter.Enabled() && !moves(optionsOf(flags)) {
		err = makeRoots(ctx, cfg)
	}
	// Otherwise a kubelet that was stopped stays so until containerd has its new snapshotter.
	if err == nil && slices.Contains(flags, redirectFlag) {
		err = h.restarts.StartKubelet(ctx)
	}
	if err == nil {
		err = errors.Join(h.runInstall(ctx, cfg, flags), h.restarts.StartKubelet(ctx))
	}
	if err != nil {
		return err
	}
	return h.prove(ctx)
}

func (h *host) upgrade(ctx context.Context, snapshotter bool) error {
	// A reload is a handover. It starts a cleave that has failed, which ends the pass-through.
	commands := [][]string{{"systemctl", "daemon-reload"}, {"systemctl", "reset-failed", systemd.Service}, {"systemctl", "reload-or-restart", systemd.Service}}
	if snapshotter { // containerd's calls wait at its socket meanwhile
		commands = append(commands, []string{"systemctl", "try-restart", systemd.SnapshotterService})
	}
	for _, command := range commands {
		if err := h.run(ctx, command...); err != nil {
			return fmt.Errorf("%w%s", err, nodeinstall.LastWords(ctx, command[len(command)-1]))
		}
	}
	return h.prove(ctx)
}

func (h *host) converge(ctx context.Context, flags []string) error {
	in, cfg, err := h.installer()
	if err != nil {
		return err
	}
	in.Allow(nil)
	o := optionsOf(flags)
	o.Mode, o.Program = cfg.Mode, systemd.Executable
	plan, err := in.Plan(ctx, o)
	switch {
	case errors.Is(err, nodeinstall.ErrNothingToDo):
		return nil
	case err != nil:
		return err
	}
	return errors.Join(in.Summarize(ctx, h.out, plan), in.Run(ctx, plan))
}

// prove checks that the node works, and starts the page for the gateway.
func (h *host) prove(ctx context.Context) error {
	in, cfg, err := h.installer() // the install may have changed the sockets
	if err != nil {
		return err
	}
	if err := in.Prove(ctx); err != nil {
		return err
	}
	if undone := in.Undone(ctx); len(undone) > 0 {
		return errors.New(strings.Join(undone, "; "))
	}
	if cfg.Mode == config.ModeCRIO {
		if err := in.Check(ctx, "the kubelet's summary has the disks", func(ctx context.Context) error { return seesDisks(ctx, cfg) }); err != nil {
			return err
		}
	}
	return errors.Join(h.run(ctx, "systemctl", "enable", "--quiet", systemd.View), h.run(ctx, "systemctl", "restart", systemd.View))
}

// modeStatus asks the running cleave about mode crio; nil in another mode.
func modeStatus(ctx context.Context, cfg config.Config) (*crio.ModeStatus, error) {
	var s struct {
		CRIO *crio.ModeStatus `json:"crio"`
	}
	err := api.Socket(cfg.Control.Endpoint.Path()).Ask(ctx, "ask for the status", http.MethodGet, api.StatusPath, nil, &s)
	return s.CRIO, err
}

// seesDisks checks what a kubelet in mode crio was told, and its summary. Most kubelets show that only to the pod's token.
func seesDisks(ctx context.Context, cfg config.Config) error {
	s, err := modeStatus(ctx, cfg)
	switch {
	case err != nil:
		return err
	case s == nil || s.Kubelet.Answer == nil:
		return errors.New("the kubelet has not asked cleave for its disks")
	case len(s.Problems) > 0:
		return errors.New(strings.Join(s.Problems, "; "))
	case s.Kubelet.Answer.Unsplit != "":
		return errors.New("the kubelet was told of only one disk: " + s.Kubelet.Answer.Unsplit)
	case s.Kubelet.Summary != nil && s.Kubelet.Summary.RightAt != nil:
		return nil
	}
	return crio.VerifySummary(ctx, kubeletapi.Client{TokenFile: filepath.Join(Dir, tokenFile)}, *s.Kubelet.Answer)
}

func (h *host) uninstall(ctx context.Context, why error) error {
	in, cfg, err := h.installer()
	if err != nil {
		return err
	}
	hasDisks := cfg.Snapshotter.Enabled() || in.Moved()
	switch {
	case !in.Touched():
	case why != nil:
		err = in.TakeBack(ctx, why)
	default:
		plan, refused := in.UninstallPlan(ctx)
		if err = block(refused); err == nil {
			err = in.Uninstall(ctx, plan)
		}
	}
	if why == nil && (errors.Is(err, nodeinstall.ErrInUse) || errors.Is(err, nodeinstall.ErrPressure)) {
		err = block(err) // a pod has come or a disk has filled meanwhile, and all was undone
	}
	if err != nil {
		return err
	}
	if hasDisks {
		if err := removeRoots(ctx, in); err != nil {
			fmt.Fprintln(h.out, "the roots stay:", err)
		}
	}
	if _, missing := os.Stat(filepath.Join(systemd.VendorDir, systemd.View)); missing != nil {
		return nil
	}
	return h.run(ctx, "systemctl", "disable", "--quiet", "--now", systemd.View)
}
