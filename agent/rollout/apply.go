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
	"github.com/cleave-cri/cleave/systemd"
)

// node is what a change does on a node besides writing its files.
type node interface {
	// installed reports whether `cleave install` has a record, or was interrupted.
	installed() bool
	// install and upgrade put the written files to use, and check that the node works. An upgrade
	// restarts the snapshotter only if it is told to.
	install(ctx context.Context, flags []string) error
	upgrade(ctx context.Context, snapshotter bool) error
	// uninstall undoes an install. With a reason it does so whether or not the node works.
	uninstall(ctx context.Context, why error) error
}

// Apply makes the change that a pod has prepared, and records its outcome. It runs on the node.
func Apply(ctx context.Context, out io.Writer) error {
	return change{root: "/", dir: Dir, node: host{out}}.run(ctx)
}

// change is one attempt on a node.
type change struct {
	root, dir string
	node      node

	from, to    version // from is nil on a node without cleave
	before, now Wish
}

func (c change) run(ctx context.Context) error {
	a, err := readAttempt(c.dir)
	if err != nil || a.State != running {
		return errors.Join(err, errors.New("no change is prepared: this is for the Helm chart"))
	}
	interrupted := a.Began
	a.Outcome, err = c.apply(ctx, interrupted, func() error {
		a.Began = true
		return a.write(c.dir)
	})
	if ctx.Err() != nil {
		return err // the node shuts down, and the next pod has it go back
	}
	if a.State = done; err != nil {
		a.State, a.Outcome = failed, err.Error()
	}
	return errors.Join(err, a.write(c.dir), drop(filepath.Join(c.dir, next)))
}

// apply calls begin before it changes anything, and so never for a node whose cleave is not ours.
func (c change) apply(ctx context.Context, interrupted bool, begin func() error) (outcome string, err error) {
	if c.from, c.before, err = readVersion(filepath.Join(c.dir, current)); err != nil {
		return "", err
	}
	if c.to, c.now, err = readVersion(filepath.Join(c.dir, next)); err != nil || c.to == nil {
		return "", errors.Join(errors.New("the new files are missing"), err)
	}
	if c.from == nil && !interrupted {
		switch file := c.inTheWay(); {
		case c.node.installed(), file != "" && c.now.Uninstall:
			return "the node is unchanged, because its cleave is not from this chart", nil
		case file != "":
			return "", fmt.Errorf("the node is unchanged, because it has %s, which is not from this chart: remove that, and its package", file)
		}
	}
	if err := begin(); err != nil {
		return "", err
	}
	inPlace := c.from != nil && !c.now.Uninstall && slices.Equal(c.before.Flags, c.now.Flags) && c.same(ofInstall) && c.node.installed()
	switch {
	case interrupted:
		return "", c.goBack(ctx, inPlace, errors.New("the change was interrupted, as by a reboot"))
	case c.now.Uninstall && c.from == nil:
		return "cleave is not on this node", nil
	case inPlace:
		if err := c.upgrade(ctx, c.to); err != nil {
			return "", c.goBack(ctx, true, err)
		}
		return "cleave was upgraded", c.keep()
	case c.from != nil:
		if err := c.node.uninstall(ctx, nil); err != nil {
			return "", err
		}
		if err := c.from.remove(c.root); err != nil {
			return "", err
		}
	}
	if c.now.Uninstall {
		return "cleave was uninstalled", drop(filepath.Join(c.dir, current))
	}
	if err := c.install(ctx, c.to, c.now); err != nil {
		return "", c.goBack(ctx, false, err)
	}
	return "cleave was installed", c.keep()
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
	s := c.Snapshotter
	return []any{c.Listen, c.Runtime.Endpoint, c.StateDir, c.Filesystems, c.Reclaim.Leftovers, c.Reclaim.HostFolders(), s.ImageRoot, s.ContainerRoot, s.Database, s.Endpoint, s.StatusEndpoint}
}

// ofSnapshotter are the settings that the snapshotter reads when it starts.
func ofSnapshotter(c config.Config) any { return []any{c.Snapshotter, c.Limits} }

// same reports whether a part of the configuration is the same in both versions.
func (c change) same(part func(config.Config) any) bool {
	from, errFrom := config.Parse(current, c.from[config.DefaultPath])
	to, errTo := config.Parse(next, c.to[config.DefaultPath])
	return errFrom == nil && errTo == nil && reflect.DeepEqual(part(from), part(to))
}

func (c change) install(ctx context.Context, v version, w Wish) error {
	if err := v.write(c.root); err != nil {
		return err
	}
	return c.node.install(ctx, w.Flags)
}

func (c change) upgrade(ctx context.Context, v version) error {
	if err := c.put(v); err != nil {
		return err
	}
	return c.node.upgrade(ctx, !bytes.Equal(c.from[systemd.Executable], c.to[systemd.Executable]) || !c.same(ofSnapshotter))
}

// keep makes the new version the one that the next change starts from.
func (c change) keep() error {
	kept := filepath.Join(c.dir, current)
	if err := drop(kept); err != nil {
		return err
	}
	return os.Rename(filepath.Join(c.dir, next), kept)
}

// put replaces the files of an installed cleave. The configuration keeps the paths that
// `cleave install --redirect` has set.
func (c change) put(v version) error {
	if !slices.Contains(c.now.Flags, "--redirect") {
		return v.write(c.root)
	}
	old, err := config.Load(filepath.Join(c.root, config.DefaultPath))
	if err != nil {
		return err
	}
	cfg, err := config.Parse(config.DefaultPath, v[config.DefaultPath])
	if err != nil {
		return err
	}
	cfg.Runtime.Endpoint, cfg.Listen.Endpoint, cfg.Filesystems.NodeFS = old.Runtime.Endpoint, old.Listen.Endpoint, old.Filesystems.NodeFS
	v = maps.Clone(v)
	if v[config.DefaultPath], err = cfg.YAML(); err != nil {
		return err
	}
	return v.write(c.root)
}

// goBack restores the version before, or the node without cleave. The error has why, and the
// outcome.
func (c change) goBack(ctx context.Context, inPlace bool, why error) error {
	if ctx.Err() != nil {
		return why
	}
	var err error
	if inPlace {
		err = c.upgrade(ctx, c.from)
	} else if err = c.node.uninstall(ctx, why); err == nil {
		err = c.to.remove(c.root)
	}
	if err == nil && !inPlace && c.from != nil {
		err = c.install(ctx, c.from, c.before)
	}
	switch {
	case err != nil:
		if c.from == nil { // the files stay, and the next change has to know that they are ours
			err = errors.Join(err, c.keep())
		}
		return fmt.Errorf("%w\nGoing back failed too: %w", why, err)
	case c.from == nil:
		return fmt.Errorf("%w\nThe node went back and runs without cleave", why)
	}
	return fmt.Errorf("%w\nThe node went back to the version before", why)
}
