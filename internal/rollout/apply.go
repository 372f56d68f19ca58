package rollout

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"

	"github.com/cleave-cri/cleave/config"
	nodeinstall "github.com/cleave-cri/cleave/internal/install"
	"github.com/cleave-cri/cleave/systemd"
)

// node is what a change does on a node besides writing its files.
type node interface {
	// installed reports whether `cleave install` has a record, or was interrupted.
	installed() bool
	// partial reports whether the node has the split snapshotter without the rest of an install.
	partial() bool
	// unfinished reports whether that is so because pods have prevented the rollback of an install.
	unfinished() bool
	// recover ends an interrupted install or uninstall, and says whether it has undone the latter.
	recover(ctx context.Context) (uninstalling bool, _ error)
	// moved reports whether containerd's files are on other disks.
	moved() bool
	// admit returns why the node can't get a configuration and flags in that way.
	admit(ctx context.Context, cfg config.Config, flags []string, how way) error
	// mayInstall and mayUninstall return [nodeinstall.ErrPressure] if the kubelet would reject its pods afterwards.
	// programBytes are still to be written.
	mayInstall(ctx context.Context, cfg config.Config, flags []string, programBytes int) error
	mayUninstall(ctx context.Context) error
	// mayCopy returns why the node has no room for another program.
	mayCopy(ctx context.Context, cfg config.Config, programBytes int, rollback bool) error
	// mend restores what other programs have undone of an install. During a bypass it fails, unless despiteBypass is set.
	mend(ctx context.Context, flags []string, despiteBypass bool) error
	// drain cordons the node and evicts the pods on the split snapshotter, or says which are in the way.
	drain(ctx context.Context, o drainOptions) error
	// hasEvicted reports whether this process has evicted a pod.
	hasEvicted() bool
	// install and upgrade put the written files to use, and check that the node works. An upgrade
	// restarts the snapshotter only if it is told to.
	install(ctx context.Context, flags []string) error
	upgrade(ctx context.Context, snapshotter bool) error
	// converge changes what differs from the written configuration and the flags. It takes nothing away that pods use.
	converge(ctx context.Context, flags []string) error
	// uninstall undoes an install. With a reason it does so whether or not the node works.
	uninstall(ctx context.Context, why error) error
	// renew replaces the pods that are older than the change, if it may. It returns a remark on those that are left.
	renew(ctx context.Context, replace bool) string
	// finish starts the kubelet, waits for static pods and uncordons the node. It returns a remark on the recreated pods.
	finish(ctx context.Context, interrupted bool) (string, error)
}

// Apply makes the change that a pod has prepared, and records its outcome. It runs on the node.
func Apply(ctx context.Context, out io.Writer) error {
	defer os.Remove(filepath.Join(Dir, tokenFile)) //nolint:errcheck // it expires
	work, undo := context.WithCancel(context.WithoutCancel(ctx))
	defer undo()
	ended := make(chan error, 1)
	go func() { ended <- change{root: "/", dir: Dir, node: newHost(out)}.run(work) }()
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
	}
	if shuttingDown(work) {
		// No unit starts now, so undoing would get only halfway. systemd kills the rest of this unit, as a power cut would.
		fmt.Fprintln(out, "the node shuts down, and resumes the change at its next boot")
		return nil
	}
	undo()
	return <-ended
}

// change is one attempt on a node.
type change struct {
	root, dir string
	node      node

	from, to    version // from is nil on a node without cleave
	before, now Spec
}

func (c change) run(ctx context.Context) error {
	defer func() {
		if ctx.Err() == nil {
			c.disarmResume()
		}
	}()
	a, err := readAttempt(c.dir)
	if err != nil || a.State != running {
		return errors.Join(err, errors.New("no change is prepared: this is for the Helm chart"))
	}
	interrupted := a.Began
	outcome, err := c.apply(ctx, a, func() error {
		if err := c.armResume(); err != nil {
			return err
		}
		a.Began = true
		return a.write(c.dir)
	})
	if ctx.Err() != nil {
		return err // it was stopped, and the next pod or boot resumes the change
	}
	if spec, hasCleave := c.spec(); err == nil && hasCleave {
		// A mend comes at any time, without an operator at hand, so it only names the pods.
		c.unlessSuperseded(ctx, func(ctx context.Context) { outcome += c.node.renew(ctx, spec.ReplacePods && !a.mends()) })
	}
	replaced, unfinished := c.node.finish(ctx, interrupted)
	if ctx.Err() != nil {
		return errors.Join(err, unfinished)
	}
	a.end(outcome, errors.Join(err, unfinished))
	a.Outcome += replaced
	charged := c.mark(chargedFile, "", errors.Is(err, errNotTogether))
	return errors.Join(err, unfinished, c.markEvicted(a), charged, a.write(c.dir), drop(filepath.Join(c.dir, next)), c.markRepair(false))
}

// spec is that of the version that the node has, if it has one.
func (c change) spec() (w Spec, found bool) {
	err := readJSON(filepath.Join(c.dir, current, specFile), &w)
	return w, err == nil
}

const uninstalled, changed = "cleave was uninstalled", "cleave was changed"

// A way is how a node gets from one version to the next.
type way int

const (
	// reinstall uninstalls the one and installs the other.
	reinstall way = iota
	// inPlace changes the mode or moves to other disks, while all containers keep running.
	inPlace
	// handover passes the calls on to the new process.
	handover
)

// repairs reports whether the change began on a partial install, which may be of neither version. After an interruption
// the node itself no longer shows that.
func (c change) repairs() bool {
	_, err := os.Stat(filepath.Join(c.dir, repairFile))
	return err == nil
}

func (c change) markRepair(repairs bool) error { return c.mark(repairFile, "", repairs) }

// mark writes a file in the folder, or removes it.
func (c change) mark(name, content string, set bool) error {
	path := filepath.Join(c.dir, name)
	if set {
		return writeFile(path, []byte(content), 0o600)
	}
	if err := os.Remove(path); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// evictedBefore reports whether an earlier attempt at the same version has evicted pods, or may have.
func (c change) evictedBefore(a attempt) bool {
	of, err := os.ReadFile(filepath.Join(c.dir, evictedFile))
	return string(of) == a.Of || err != nil && !errors.Is(err, os.ErrNotExist)
}

// markEvicted records that for the next attempt. Evictions before a crash or a reboot don't count: nothing was in their way.
func (c change) markEvicted(a attempt) error {
	return c.mark(evictedFile, a.Of, a.State == blocked && (c.node.hasEvicted() || c.evictedBefore(a)))
}

func (c change) way() way {
	switch {
	case c.from == nil || c.now.Uninstall || !c.node.installed() || c.repairs():
		return reinstall
	case slices.Equal(c.before.Flags, c.now.Flags) && c.same(ofInstall):
		return handover
	case c.takesNothingAway():
		return inPlace
	}
	return reinstall
}

// takesNothingAway reports whether the new version differs at most by its mode, by settings of cleave alone, and by a move.
func (c change) takesNothingAway() bool {
	before, now := optionsOf(c.before.Flags), optionsOf(c.now.Flags)
	sameContainerd := now.Containerd.Containerd == before.Containerd.Containerd && now.Containerd.MainFile == before.Containerd.MainFile
	if now.Redirect || before.Redirect || !sameContainerd {
		return false
	}
	addsMove := moves(now) && !moves(before)
	if addsMove && !before.Split { // the move brings the roots
		return c.same(ofStore)
	}
	sameDisks := now.Images == before.Images && now.Containers == before.Containers && now.Split == before.Split
	return (sameDisks || addsMove) && c.same(ofRoots)
}

// movedByHand reports whether the node has a move that the chart's values have not asked for.
func (c change) movedByHand() bool {
	return c.from != nil && c.node.moved() && !moves(optionsOf(c.before.Flags))
}

// prepare returns why the node has to stay as it is. It may mend the node and evict pods.
func (c change) prepare(ctx context.Context, a attempt, how way) (err error) {
	switch file := c.inTheWay(); {
	case c.from != nil:
	case c.node.installed() || file != "" && c.now.Uninstall:
		return unchanged{unmanaged, errors.New("the node is unchanged, because its cleave is not from this chart")}
	case file != "":
		return block(fmt.Errorf("the node is unchanged, because it has %s, which is not from this chart: remove the file, or the package that owns it", file))
	}
	if reinstalls := how == reinstall && !c.now.Uninstall; reinstalls && c.movedByHand() {
		return block(errors.New("the node is unchanged, because these values need an uninstall, which would take back the move that `cleave install` has made there. " +
			"First set the value disks to that move, or run `cleave uninstall` on the node"))
	}
	if !c.now.Uninstall {
		cfg, err := config.Parse(next, c.to[config.DefaultPath])
		if err == nil {
			err = c.node.admit(ctx, cfg, c.now.Flags, how)
		}
		if err == nil && how == reinstall {
			err = block(c.node.mayInstall(ctx, cfg, c.now.Flags, max(0, len(c.to[systemd.Executable])-len(c.from[systemd.Executable]))))
		}
		// The pod has checked that before it waited for a lease, which can take hours.
		if program := c.to[systemd.Executable]; err == nil && !bytes.Equal(program, c.from[systemd.Executable]) {
			err = block(c.node.mayCopy(ctx, cfg, len(program), c.to.isRollback(c.dir)))
		}
		if err != nil {
			return err
		}
	}
	if c.from != nil && how == reinstall {
		if err := c.node.mayUninstall(ctx); err != nil {
			return block(err)
		}
	}
	switch {
	case c.from == nil, how == inPlace:
		return nil
	case how == reinstall:
		c.unlessSuperseded(ctx, func(ctx context.Context) {
			if err = c.node.drain(ctx, drainOptions{replace: c.now.ReplacePods, evictedBefore: c.evictedBefore(a)}); ctx.Err() != nil {
				err = context.Cause(ctx)
			}
		})
		return block(err)
	}
	return block(c.node.mend(ctx, c.before.Flags, !a.mends()))
}

// apply calls begin before it changes any file, and so never for a node whose cleave is not ours.
func (c change) apply(ctx context.Context, a attempt, begin func() error) (outcome string, err error) {
	if c.from, c.before, err = readVersion(filepath.Join(c.dir, current)); err != nil {
		return "", err
	}
	switch c.to, c.now, err = readVersion(filepath.Join(c.dir, next)); {
	case err == nil && a.Began && c.to == nil && c.from != nil: // it was interrupted after keep
		return "cleave was installed", nil
	case err != nil || c.to == nil:
		return "", errors.Join(errors.New("the new files are missing"), err)
	case a.Began && c.now.Uninstall && c.from == nil:
		return uninstalled, nil
	}
	if a.Began {
		return c.afterInterruption(ctx)
	}
	if err := c.markRepair(false); err != nil {
		return "", err
	}
	// An older release's change of the mode that has stopped halfway goes on beside the pods.
	goesOn := c.way() == inPlace && !c.node.unfinished() && bytes.Equal(c.from[systemd.Executable], c.to[systemd.Executable])
	if err := c.markRepair(c.node.partial() && !goesOn); err != nil {
		return "", err
	}
	how := c.way()
	if err := c.prepare(ctx, a, how); err != nil {
		return "", err
	}
	if c.now.Uninstall && c.from == nil {
		return "cleave is not on this node", nil // whose /etc may be read-only
	}
	if err := begin(); err != nil {
		return "", err
	}
	switch {
	case how == handover && a.mends():
		return "cleave was mended", c.upgrade(ctx, c.to)
	case how == handover:
		if err := c.upgrade(ctx, c.to); err != nil {
			return "", c.goBack(ctx, handover, err)
		}
		return "cleave was upgraded", c.keep()
	case how == inPlace:
		if c.from, err = c.upgradeProgram(ctx); err != nil {
			return "", err
		}
		if err := c.alter(ctx, c.to, c.now); err != nil {
			return "", c.goBackAfter(ctx, how, err)
		}
		return changed, c.keep()
	}
	if c.from != nil {
		if err := c.uninstall(ctx, c.from, nil); err != nil {
			return "", err
		}
	}
	if c.now.Uninstall {
		return uninstalled, drop(filepath.Join(c.dir, current))
	}
	if err := c.install(ctx, c.to, c.now); err != nil {
		return "", c.goBackAfter(ctx, how, err)
	}
	return "cleave was installed", c.keep()
}

// goBackAfter is [change.goBack]. A node that has filled meanwhile is only blocked, since that is no fault of the release.
func (c change) goBackAfter(ctx context.Context, how way, why error) error {
	if errors.Is(why, nodeinstall.ErrPressure) {
		return block(c.goBack(ctx, how, why))
	}
	return c.goBack(ctx, how, why)
}

// afterInterruption rolls the change back. It does not if that would take the split snapshotter from the pods that have started
// since, and the node works.
func (c change) afterInterruption(ctx context.Context) (outcome string, _ error) {
	why := errors.New("the change was interrupted, as by a reboot")
	uninstalling, err := c.node.recover(ctx)
	if uninstalling && err == nil && c.from != nil && c.has(c.from, c.before) {
		return "", block(fmt.Errorf("%w, and the node has the version before again", why))
	}
	if err == nil && c.now.Uninstall && !c.node.installed() { // only its files are left
		if err := c.uninstall(ctx, c.from, nil); err != nil {
			return "", err
		}
		return uninstalled, drop(filepath.Join(c.dir, current))
	}
	how := c.way()
	now := optionsOf(c.now.Flags)
	installed := c.node.installed() && !c.node.partial()
	written := err == nil && !c.now.Uninstall && installed && c.has(c.to, c.now)
	switch {
	case written && how == reinstall && (now.Split || moves(now)):
		if err = c.node.upgrade(ctx, false); err == nil {
			return "cleave was installed", c.keep()
		}
	case written && how == inPlace && c.node.moved():
		if err = c.alter(ctx, c.to, c.now); err == nil {
			return changed, c.keep()
		}
	}
	return "", c.goBack(ctx, how, errors.Join(why, err))
}

// has reports whether the node has the program and the configuration of a version.
func (c change) has(v version, w Spec) bool {
	program, errProgram := os.ReadFile(filepath.Join(c.root, systemd.Executable))
	now, errNow := config.Load(filepath.Join(c.root, config.DefaultPath))
	wanted, errWanted := c.configOf(v, w)
	return errors.Join(errProgram, errNow, errWanted) == nil && bytes.Equal(program, v[systemd.Executable]) && reflect.DeepEqual(now, wanted)
}

// configOf is a version's configuration, with the paths that `cleave install --redirect` has set on the node.
func (c change) configOf(v version, w Spec) (config.Config, error) {
	cfg, err := config.Parse(config.DefaultPath, v[config.DefaultPath])
	if err != nil || !optionsOf(w.Flags).Redirect {
		return cfg, err
	}
	old, err := config.Load(filepath.Join(c.root, config.DefaultPath))
	cfg.Runtime.Endpoint, cfg.Listen.Endpoint, cfg.Filesystems.NodeFS = old.Runtime.Endpoint, old.Listen.Endpoint, old.Filesystems.NodeFS
	return cfg, err
}

// upgradeProgram hands over to the new program with the old settings, and returns that version. The units of a change are
// those of the new program, also if the node has to go back.
func (c change) upgradeProgram(ctx context.Context) (version, error) {
	if bytes.Equal(c.from[systemd.Executable], c.to[systemd.Executable]) {
		return c.from, nil
	}
	between := maps.Clone(c.to)
	between[config.DefaultPath] = c.from[config.DefaultPath]
	if err := c.upgrade(ctx, between); err != nil {
		return nil, c.goBack(ctx, handover, err)
	}
	c.notePrevious()
	return between, between.write(filepath.Join(c.dir, current))
}

func (c change) uninstall(ctx context.Context, v version, why error) error {
	if err := c.node.uninstall(ctx, why); err != nil {
		return err
	}
	return v.remove(c.root)
}

// inTheWay is one of the new files that the node has already; empty if there is none.
func (c change) inTheWay() string {
	for _, path := range c.to.paths() {
		if _, err := os.Lstat(filepath.Join(c.root, path)); err == nil {
			return path
		}
	}
	return ""
}

// ofInstall are the settings that `cleave install` has written into other files, or that the
// snapshotter's data depends on. A handover can't change them.
func ofInstall(c config.Config) any {
	return []any{c.Listen, c.Filesystems, ofRoots(c)}
}

// ofRoots are those of them that concern the split snapshotter.
func ofRoots(c config.Config) any {
	return []any{ofStore(c), c.Snapshotter.ImageRoot, c.Snapshotter.ContainerRoot}
}

// ofStore is [ofRoots] without the roots themselves.
func ofStore(c config.Config) any {
	s := c.Snapshotter
	return []any{c.Runtime.Endpoint, c.StateDir, s.Database, s.Endpoint, s.StatusEndpoint}
}

// ofUnits are the other settings that the units depend on.
func ofUnits(c config.Config) any {
	return []any{c.Memory, c.Reclaim.Leftovers, c.Reclaim.HostFolders()}
}

// ofSnapshotter are the settings that the snapshotter reads when it starts.
func ofSnapshotter(c config.Config) any { return []any{c.Snapshotter, c.Limits, c.Memory} }

// same reports whether a part of the configuration is the same in both versions.
func (c change) same(part func(config.Config) any) bool {
	from, errFrom := config.Parse(current, c.from[config.DefaultPath])
	to, errTo := config.Parse(next, c.to[config.DefaultPath])
	return errFrom == nil && errTo == nil && reflect.DeepEqual(part(from), part(to))
}

func (c change) install(ctx context.Context, v version, w Spec) error {
	if err := v.write(c.root); err != nil {
		return err
	}
	return c.node.install(ctx, w.Flags)
}

func (c change) upgrade(ctx context.Context, v version) error {
	if err := c.put(v); err != nil {
		return err
	}
	if !c.same(ofUnits) {
		if err := c.node.converge(ctx, c.before.Flags); err != nil {
			return err
		}
	}
	return c.node.upgrade(ctx, !bytes.Equal(c.from[systemd.Executable], c.to[systemd.Executable]) || !c.same(ofSnapshotter))
}

// alter is [change.upgrade] for the way inPlace.
func (c change) alter(ctx context.Context, v version, w Spec) error {
	if err := c.put(v); err != nil {
		return err
	}
	if err := c.node.converge(ctx, w.Flags); err != nil {
		return err
	}
	return c.node.upgrade(ctx, !c.same(ofSnapshotter))
}

// keep makes the new version the one that the next change starts from.
func (c change) keep() error {
	c.notePrevious()
	kept := filepath.Join(c.dir, current)
	if err := drop(kept); err != nil {
		return err
	}
	return os.Rename(filepath.Join(c.dir, next), kept)
}

// notePrevious remembers the program that a rollback would go to.
func (c change) notePrevious() {
	if c.from != nil && !bytes.Equal(c.from[systemd.Executable], c.to[systemd.Executable]) {
		_ = c.mark(previousFile, c.from.programSum(), true) //nolint:errcheck // a rollback then needs room, as any other change
	}
}

// put replaces the files of an installed cleave.
func (c change) put(v version) error {
	if !optionsOf(c.now.Flags).Redirect {
		return v.write(c.root)
	}
	cfg, err := c.configOf(v, c.now)
	if err != nil {
		return err
	}
	v = maps.Clone(v)
	if v[config.DefaultPath], err = cfg.YAML(); err != nil {
		return err
	}
	return v.write(c.root)
}

// goBack restores the version before, or the node without cleave. The error has why, and the
// outcome.
func (c change) goBack(ctx context.Context, how way, why error) error {
	if ctx.Err() != nil {
		return why
	}
	why = errors.New(why.Error()) // the node has changed, whatever this says
	var err error
	switch how {
	case handover:
		err = c.upgrade(ctx, c.from)
	case inPlace:
		err = c.alter(ctx, c.from, c.before)
	case reinstall:
		_ = c.node.drain(ctx, drainOptions{replace: c.now.ReplacePods, rollback: true}) //nolint:errcheck // the uninstall says what is in its way
		if err = c.uninstall(ctx, c.to, why); err == nil && c.from != nil {
			err = c.install(ctx, c.from, c.before)
		}
	}
	switch {
	case err != nil:
		if c.from == nil { // the files stay, and the next change has to know that they are ours
			err = errors.Join(err, c.keep())
		}
		return fmt.Errorf("%w\nGoing back failed too: %w", why, err)
	case c.from == nil:
		return fmt.Errorf("%w\nThe node went back and runs without cleave", why)
	case c.node.moved() && !moves(optionsOf(c.before.Flags)):
		return fmt.Errorf("%w\nThe node went back to the version before, and keeps containerd's files on the other disks", why)
	}
	return fmt.Errorf("%w\nThe node went back to the version before", why)
}
