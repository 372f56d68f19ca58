package install

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/internal/install/disks"
	"github.com/cleave-cri/cleave/internal/snapshotter"
	"github.com/cleave-cri/cleave/systemd/install"
)

// UninstallPlan returns what an uninstall would do. It refuses while a container that may not be
// restarted uses the split snapshotter, or an image works only there. It changes nothing.
func (i *Installer) UninstallPlan(ctx context.Context) (install.Plan, error) {
	if p, found := i.installer().Rest(); found {
		return p, nil
	}
	if err := i.installer().Ready(); err != nil && !i.UnfinishedSplit() {
		return install.Plan{}, i.withLostDisk(err) // before containerd is asked, which may not answer in that state
	}
	p, outage, err := i.undo()
	if err != nil {
		return p, err
	}
	if i.HasSplit() && !outage {
		users, err := i.node.users(ctx)
		if err != nil {
			return install.Plan{}, errors.Join(err, i.installer().Ready())
		}
		if len(users) > 0 {
			return install.Plan{}, inUse(users)
		}
	}
	if err := i.node.servable(ctx, p.Steps); err != nil {
		return p, fmt.Errorf("%w\nNothing was changed", err)
	}
	p.Steps = withPodCheck(p.Steps, i.runtimeAfterUninstall())
	if err := i.checkWayBack(ctx, &p, outage); err != nil {
		return p, fmt.Errorf("%w\nNothing was changed", err)
	}
	if outage {
		return p, nil
	}
	return i.node.keepsImages(ctx, p)
}

// runtimeAfterUninstall is the socket on which containerd answers without cleave.
func (i *Installer) runtimeAfterUninstall() string {
	switch has, _ := i.present(); { //nolint:errcheck // the plan has read it
	case has.redirect != nil:
		return has.redirect.From
	case has.place != nil:
		return has.place.Socket
	}
	return i.cfg.Runtime.Endpoint.Path()
}

// Moved reports whether the install has moved containerd's files to other disks.
func (i *Installer) Moved() bool { return layoutOf(i.cfg) != nil }

// undo plans the steps of an uninstall. outage says that they don't need containerd, which is not on its disks.
func (i *Installer) undo() (_ install.Plan, outage bool, _ error) {
	o, err := i.outage()
	if err != nil {
		return install.Plan{}, false, err
	}
	if o == nil {
		p, err := i.installer().Undo(nil)
		return p, false, err
	}
	p, err := i.undoInOutage(*o)
	if err != nil {
		err = fmt.Errorf("%w.\nNothing was changed", err)
	}
	return p, true, err
}

// Purge deletes what uninstalls have left on the disks, and the split snapshotter's database; with dry it
// only lists that. See [split.Purge] for when it refuses.
func (i *Installer) Purge(ctx context.Context, dry bool) error {
	d, s := i.node.disks(), i.cfg.Snapshotter
	d.PurgeSnapshotter = func(ctx context.Context, l disks.Layout, dry bool) ([]string, error) {
		cfg := i.cfg // the uninstall has restored the configuration
		cfg.Snapshotter.ImageRoot, cfg.Snapshotter.ContainerRoot, cfg.Snapshotter.Database = l.Images.Folder, l.Containers.Folder, l.Database
		return snapshotter.Purge(ctx, cfg, zap.NewNop(), dry)
	}
	left := d.Left()
	list, err := d.Purge(ctx, dry)
	ofMove := slices.ContainsFunc(left, func(l disks.Layout) bool {
		return l.Images.Folder == filepath.Clean(s.ImageRoot) && l.Containers.Folder == filepath.Clean(s.ContainerRoot)
	})
	if err == nil && !ofMove && (s.Enabled() || len(left) == 0) {
		var layers []string
		layers, err = snapshotter.Purge(ctx, i.cfg, zap.NewNop(), dry)
		list = append(list, layers...)
	}
	verb := "deleted"
	if dry {
		verb = "to be deleted"
	}
	for _, path := range list {
		fmt.Fprintf(i.out, "%s: %s\n", verb, path)
	}
	if err == nil && len(list) == 0 {
		fmt.Fprintln(i.out, "There is nothing to purge.")
	}
	return err
}

// PurgeNote says what a purge would delete after an uninstall: until then the snapshotter runs,
// and no other process may look.
func (i *Installer) PurgeNote() (string, error) {
	s := i.cfg.Snapshotter
	if o, _ := i.outage(); o != nil { //nolint:errcheck // the plan has read it
		return "--purge then deletes what cleave has on the disks that can be used", nil
	}
	if current, _, _ := i.node.disks().Layouts(); current != nil && !current.Split() { //nolint:errcheck // as above
		return "--purge then deletes containerd's files in " + current.Images.Folder, nil
	}
	if left := i.node.disks().Left(); !s.Enabled() && len(left) > 0 {
		return "--purge then deletes what an earlier install has left in " + left[len(left)-1].Images.Folder, nil
	}
	if !s.Enabled() {
		return "", fmt.Errorf("nothing to purge: %w", snapshotter.ErrNotConfigured)
	}
	return fmt.Sprintf("--purge then deletes the split snapshotter's files in %s and %s, and its database %s", s.ImageRoot, s.ContainerRoot, s.Database), nil
}

// HasSplit reports whether the install has made containerd use the split snapshotter.
func (i *Installer) HasSplit() bool {
	has, _ := i.present() //nolint:errcheck // then it has no drop-in
	return has.splitDropIn != "" || i.UnfinishedSplit()
}

// UnfinishedSplit reports whether an unfinished install has got as far as the split snapshotter. No other can be uninstalled.
func (i *Installer) UnfinishedSplit() bool {
	if !i.installer().Installing() {
		return false
	}
	_, err := i.installer().Undo(nil)
	return err == nil
}

// Partial reports whether the node has the split snapshotter without the rest of an install.
func (i *Installer) Partial() bool {
	r, err := i.record()
	return err == nil && install.OnlySnapshotter(r) || i.UnfinishedSplit()
}
