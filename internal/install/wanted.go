package install

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/crio"
	"github.com/cleave-cri/cleave/internal/crio/cgroupagents"
	"github.com/cleave-cri/cleave/internal/install/disks"
	"github.com/cleave-cri/cleave/systemd/install"
)

// wanted is what a node is to have.
type wanted struct {
	// cfg has the mode, and the roots of the split snapshotter.
	cfg             config.Config
	split, redirect bool
	// layout is nil if containerd's files stay in its root. moves says that they are still there.
	layout *disks.Layout
	moves  bool
	notes  []string
}

// asked are the facts about the folders in the options.
type asked struct {
	// layout is nil if the options name none.
	layout *disks.Layout
	// againstCRIO says why the kubelet can't be shown two disks; empty if nothing is known against it.
	againstCRIO string
}

// want joins what is asked for with what the node has. It reads nothing.
func want(configured config.Config, o Options, a asked, has present) (wanted, error) {
	w := wanted{cfg: configured, layout: has.layout, redirect: o.Redirect || has.redirect != nil || has.place != nil}
	if a.layout != nil && has.layout != nil && !a.layout.SameFolders(*has.layout) {
		return w, fmt.Errorf("%w, with other disks: first run `cleave uninstall --yes`", install.ErrInstalled)
	}
	if a.layout != nil && has.layout == nil {
		w.layout, w.moves = a.layout, true
	}
	layoutIsSplit := w.layout != nil && w.layout.Split()
	w.split = o.Split || has.splitDropIn != "" || layoutIsSplit
	if w.split && w.layout != nil && !w.layout.Split() {
		return w, fmt.Errorf("%w, and the split snapshotter needs two disks: first run `cleave uninstall --yes`", install.ErrInstalled)
	}
	mode := o.Mode
	firstInstallMoves := w.moves && !has.installed
	mayChoose := firstInstallMoves && !o.ModeIsGiven && !w.redirect
	if mayChoose && w.onlyImagesApart() {
		if a.againstCRIO == "" {
			mode = config.ModeCRIO
		} else {
			w.notes = append(w.notes, "the mode is not crio, because "+a.againstCRIO)
		}
	}
	w.cfg = withMode(w.cfg, mode)
	if w.layout != nil {
		w.cfg = withRoots(w.cfg, *w.layout)
	}
	if err := w.cfg.Validate(); err != nil {
		return w, fmt.Errorf("the resulting configuration is invalid: %w", err)
	}
	return w, w.checkMode()
}

func (w wanted) onlyImagesApart() bool {
	return w.layout != nil && w.layout.Split() && !w.layout.Containers.Apart
}

// checkMode refuses a mode that does not fit the rest.
func (w wanted) checkMode() error {
	apart := w.layout != nil && w.layout.Split()
	switch mode := w.cfg.Mode; {
	case mode == config.ModeCRIO && w.redirect:
		return fmt.Errorf("--redirect keeps the kubelet's endpoint, but mode crio needs %s: use another mode, or leave --redirect out", crioEndpoint)
	case mode == config.ModeCRIO && apart && !w.onlyImagesApart():
		return errors.New("mode crio can't work here: the kubelet needs the writable layers on its own disk. Leave --containers out, or the mode")
	case mode == config.ModeObserve && apart:
		return errors.New("nothing would delete unused images: the kubelet watches the disk of the writable layers, and cleave deletes nothing in mode observe. " +
			"Use another mode, or give --images and --containers the same folder")
	}
	return nil
}

// withMode also gives a configuration the usual socket of the mode, if it has that of its present one.
func withMode(cfg config.Config, mode config.Mode) config.Config {
	if cfg.Mode == config.ModeCRIO && cfg.Listen.Endpoint.Path() == crio.Endpoint {
		cfg.Listen = config.Default().Listen
	}
	cfg.Mode = mode
	cfg.Settle()
	return cfg
}

// withRoots gives a configuration the roots of the split snapshotter that a layout has.
func withRoots(cfg config.Config, l disks.Layout) config.Config {
	cfg.Snapshotter.ImageRoot, cfg.Snapshotter.ContainerRoot = "", ""
	if l.Split() {
		cfg.Snapshotter.ImageRoot, cfg.Snapshotter.ContainerRoot, cfg.Snapshotter.Database = l.Images.Folder, l.Containers.Folder, l.Database
	}
	return cfg
}

// WithLayout adds to the node's configuration what follows from a move of containerd's files, so that it does not matter who
// rewrites the file at path.
func WithLayout(cfg config.Config, path string) config.Config {
	l := layoutOf(cfg)
	if l == nil {
		return cfg
	}
	cfg = withRoots(cfg, *l)
	if l.Split() && cfg.Mode == config.ModeCRIO && !config.Sets(path, "crio.correctEvictions") {
		cfg.CRIO.CorrectEvictions = true // otherwise the kubelet would evict idle pods for one that fills its disk within a minute
	}
	return cfg
}

// WithInstalledMode gives the configuration of a node with two disks the mode of its install, if the file at path names none.
// In another mode the kubelet might not start.
func WithInstalledMode(cfg config.Config, path string) config.Config {
	if layoutOf(cfg) == nil || config.Sets(path, "mode") {
		return cfg
	}
	has, _ := (&Installer{cfg: cfg}).present() //nolint:errcheck // then the mode is unknown
	if has.mode() == "" {
		return cfg
	}
	return withMode(cfg, has.mode())
}

// layoutOf returns the layout that has containerd's files, or will at its next start; nil if there is none, or it is unknown.
func layoutOf(cfg config.Config) *disks.Layout {
	current, next, _ := node{cfg: cfg}.disks().Layouts() //nolint:errcheck // containerd does not start then, and says why
	if current != nil {
		return current
	}
	return next
}

// Apart reports whether a move has put images and writable layers on different disks. containerd then tells the kubelet of the
// disk of the writable layers.
func Apart(cfg config.Config) bool {
	l := layoutOf(cfg)
	return l != nil && l.Split()
}

// ask looks at the folders in the options.
func (i *Installer) ask(ctx context.Context, o Options, has present) (a asked, _ error) {
	if o.Images == "" && o.Containers == "" {
		return a, nil
	}
	if filepath.Clean(o.ConfigPath) != config.DefaultPath {
		return a, errOtherConfig
	}
	l, err := i.layoutFor(ctx, o, has.splitDropIn != "")
	if err != nil {
		return a, err
	}
	a.layout = &l
	if i.offline != nil {
		return a, nil
	}
	if agents := cgroupagents.Running(); len(agents) > 0 {
		a.againstCRIO = strings.Join(agents, " and ") + " would take containers for the host"
	} else if k, err := i.Kubelet(ctx); err == nil {
		a.againstCRIO = crio.Refusal(ctx, k)
	}
	return a, nil
}

var errOtherConfig = errors.New("the units read " + config.DefaultPath + ": move the configuration there, and leave --config out")
