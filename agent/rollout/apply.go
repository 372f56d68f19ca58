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
	"slices"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/systemd"
)

// node is what a change does on a node besides writing its files.
type node interface {
	// installed reports whether `cleave install` has a record, or was interrupted.
	installed() bool
	// install and upgrade put the written files to use, and check that the node works.
	install(ctx context.Context, flags []string) error
	upgrade(ctx context.Context, newProgram bool) error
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
	if foreign := c.foreign(); foreign != "" && !interrupted {
		return "the node is unchanged, because its cleave is not from this chart: it has " + foreign, nil
	}
	if err := begin(); err != nil {
		return "", err
	}
	inPlace := c.from != nil && !c.now.Uninstall && slices.Equal(c.before.Flags, c.now.Flags) && c.node.installed()
	switch {
	case interrupted:
		return "", c.goBack(ctx, inPlace, errors.New("the node restarted during the change"))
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

// foreign names a file of a cleave that came by a package or by hand; empty if there is none.
func (c change) foreign() string {
	if c.from != nil {
		return ""
	}
	for _, path := range c.to.paths() {
		if _, err := os.Lstat(filepath.Join(c.root, path)); err == nil {
			return path
		}
	}
	if c.node.installed() {
		return "a record of `cleave install`"
	}
	return ""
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
	return c.node.upgrade(ctx, !bytes.Equal(c.from[systemd.Executable], c.to[systemd.Executable]))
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
		return fmt.Errorf("%w\nGoing back failed too: %w", why, err)
	case c.from == nil:
		return fmt.Errorf("%w\nThe node went back and runs without cleave", why)
	}
	return fmt.Errorf("%w\nThe node went back to the version before", why)
}
