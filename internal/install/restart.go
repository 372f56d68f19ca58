package install

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
	"github.com/cleave-cri/cleave/systemd"
	"github.com/cleave-cri/cleave/systemd/install"
	"github.com/cleave-cri/cleave/systemd/install/endpoint"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

// CheckSteps returns [ErrPressure] if steps restart a kubelet that would then reject its pods. Otherwise notes has the risks
// that remain. It changes nothing.
func (i *Installer) CheckSteps(ctx context.Context, steps []transaction.Step) (notes []string, _ error) {
	restarts := func(s transaction.Step) bool {
		return slices.ContainsFunc(s.Do, func(a transaction.Action) bool { return i.node.restartsKubelet(ctx, a) })
	}
	if i.offline != nil || !slices.ContainsFunc(steps, restarts) {
		return nil, nil
	}
	return i.mayRestart(ctx, effectOf(steps))
}

// CheckInstall is [Installer.CheckSteps] for an install that can't be planned yet, because its files are not on the node.
// programBytes are still to be written.
func (i *Installer) CheckInstall(ctx context.Context, o Options, programBytes int64) error {
	restarts := o.Mode != config.ModeObserve
	if o.Redirect {
		fixed, err := i.findFixed(ctx)
		restarts = err != nil || fixed != nil
	}
	moves := o.Images != "" || o.Containers != ""
	restartsWithContainerd := (o.Split || o.Redirect) && KubeletFollowsContainerd(ctx)
	if !restarts && !moves && !restartsWithContainerd {
		return nil
	}
	// Even if cleave is running: the answer must be the same after an uninstall.
	_, err := i.mayRestart(ctx, effect{startsCleave: true, toSplit: o.Split, copies: map[string]int64{systemd.Executable: programBytes}})
	return err
}

// CheckUninstall is [Installer.CheckSteps] for an uninstall.
func (i *Installer) CheckUninstall(ctx context.Context) error {
	p, err := i.installer().Undo(nil)
	if err != nil {
		return nil // the uninstall reports it, and restarts nothing
	}
	_, err = i.CheckSteps(ctx, p.Steps)
	return err
}

// checkRemaining is [Installer.CheckSteps] for completing or reverting an interrupted run.
func (i *Installer) checkRemaining(ctx context.Context, revert bool) error {
	steps, err := i.remaining(revert)
	if err != nil {
		return err
	}
	return i.checkAndNote(ctx, steps)
}

// remaining returns the steps that complete or revert an interrupted run, and none if there is no such run.
func (i *Installer) remaining(revert bool) ([]transaction.Step, error) {
	in := i.installer()
	t, err := transaction.Resume(in.Place, in.Tell)
	if err != nil || t == nil {
		return nil, err
	}
	steps := t.Remaining(revert)
	return steps, t.Close()
}

// checkAndNote is [Installer.CheckSteps], and prints its notes.
func (i *Installer) checkAndNote(ctx context.Context, steps []transaction.Step) error {
	notes, err := i.CheckSteps(ctx, steps)
	for _, note := range notes {
		fmt.Fprintf(i.out, "Note: %s.\n", note)
	}
	return err
}

// withPendingRoots gives a configuration without roots the ones that steps are going to write to its file, and their mode. A move
// that was interrupted early has not written them yet, and they say which disk the next kubelet watches.
func withPendingRoots(cfg config.Config, configPath string, steps []transaction.Step) config.Config {
	if cfg.Snapshotter.Enabled() {
		return cfg
	}
	for _, s := range steps {
		writesConfig := s.Edit != nil && filepath.Clean(s.Edit.Path) == filepath.Clean(configPath) && s.Edit.After != nil
		if !writesConfig {
			continue
		}
		pending, err := config.Parse(s.Edit.Path, *s.Edit.After)
		if err == nil && pending.Snapshotter.Enabled() {
			cfg.Snapshotter = pending.Snapshotter
			return withMode(cfg, pending.Mode)
		}
	}
	return cfg
}

func effectOf(steps []transaction.Step) (e effect) {
	for _, s := range steps {
		if s.Edit != nil && filepath.Base(s.Edit.Path) == filepath.Base(ctdconfig.DefaultDropIn) {
			e.toSplit, e.fromSplit = s.Edit.After != nil, s.Edit.After == nil
			e.namesLayers = e.toSplit && ctdconfig.NamesContainerRoot(*s.Edit.After)
		}
		e.startsCleave = e.startsCleave || slices.ContainsFunc(s.Do, func(a transaction.Action) bool {
			return a.Verb == install.VerbStart && slices.Contains(a.Args, systemd.Service)
		})
	}
	return e
}

// restartsKubelet reports whether the node may have a new kubelet after an action.
func (n node) restartsKubelet(ctx context.Context, a transaction.Action) bool {
	switch {
	case a.Verb == install.VerbRelease:
		return n.restarts != nil
	case a.Verb != install.VerbRestart:
		return false
	case a.Args[0] == containerdUnit:
		return KubeletFollowsContainerd(ctx)
	}
	return a.Args[0] != systemd.SnapshotterService // the kubelet's unit has many names
}

// KubeletFollowsContainerd reports whether systemd restarts the kubelet with containerd: its unit has Requires=, as on EKS,
// BindsTo= or PartOf= (systemd.unit(5)), also by way of other units.
func KubeletFollowsContainerd(ctx context.Context) bool {
	units := []string{containerdUnit}
	for at := 0; at < len(units); at++ {
		lists, _ := properties(ctx, units[at], "RequiredBy", "RequisiteOf", "BoundBy", "ConsistsOf") //nolint:errcheck // without systemd nothing follows
		for _, list := range lists {
			units = append(units, slices.DeleteFunc(strings.Fields(list), func(u string) bool { return slices.Contains(units, u) })...)
		}
	}
	found, _ := endpoint.Find("/") //nolint:errcheck // then it has the usual name
	return slices.Contains(units, found.Service) || slices.Contains(units, "kubelet.service")
}

// secondLook checks the node again just before the first restart of the kubelet in a run, since a disk may have filled
// meanwhile. Later restarts are not checked: a rollback would need one too.
type secondLook struct {
	transaction.Performer
	restarts func(context.Context, transaction.Action) bool
	check    func(context.Context) error

	looked, refused bool
}

func (i *Installer) withSecondLook(steps []transaction.Step) *secondLook {
	return &secondLook{Performer: i.node, restarts: i.node.restartsKubelet, check: func(ctx context.Context) error {
		e := effectOf(steps)
		e.startsCleave = e.startsCleave && !started(ctx, systemd.Service)
		_, err := i.mayRestart(ctx, e)
		return err
	}}
}

// Perform leaves the restart out of the rollback that follows a refusal: the kubelet still runs as before.
func (s *secondLook) Perform(ctx context.Context, a transaction.Action) error {
	switch {
	case !s.restarts(ctx, a):
	case s.refused:
		return nil
	case !s.looked:
		err := s.check(ctx)
		if s.looked, s.refused = true, err != nil; s.refused {
			return err
		}
	}
	return s.Performer.Perform(ctx, a)
}
