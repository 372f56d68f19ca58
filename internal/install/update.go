package install

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/systemd"
	"github.com/cleave-cri/cleave/systemd/install"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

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

// update plans an install on a node that has one: it adapts the units to the configuration. The error is
// [install.ErrInstalled] if they need no change, or if the options ask for more than that.
func (i *Installer) update(r transaction.Record, o Options) (install.Plan, error) {
	sameMode := r.Note["mode"] == string(o.Mode) && o.Mode == i.cfg.Mode
	if !sameMode || o.Split && !i.HasSplit() || o.Redirect && !keepsEndpoint(r) || filepath.Clean(o.ConfigPath) != config.DefaultPath {
		return install.Plan{}, alreadyInstalled(o)
	}
	p, err := i.installer().Update(r, settingOf(i.cfg), i.offline != nil)
	if err == nil && p.Empty() {
		return p, alreadyInstalled(o)
	}
	if i.offline != nil {
		p.Notes = append(p.Notes, "this takes effect at the next start of "+systemd.Service)
	}
	return p, err
}

// UpdateUnits adapts the units of an install to the configuration. If they change, it restarts cleave.
func (i *Installer) UpdateUnits(ctx context.Context) error {
	r, err := i.record()
	if err != nil {
		return err
	}
	p, err := i.installer().Update(r, settingOf(i.cfg), false)
	if err != nil || p.Empty() {
		return err
	}
	return i.Run(ctx, p)
}

func alreadyInstalled(o Options) error {
	return fmt.Errorf("%w. Nothing was changed.\nTo change a setting, edit %s and run `systemctl reload cleave`.\nTo install with other flags, first run `cleave uninstall --yes`", install.ErrInstalled, o.ConfigPath)
}
