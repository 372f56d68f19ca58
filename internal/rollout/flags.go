package rollout

import (
	"strings"

	"github.com/cleave-cri/cleave/config"
	nodeinstall "github.com/cleave-cri/cleave/internal/install"
)

const redirectFlag, splitFlag = "--redirect", "--snapshotter=split"

// optionsOf reads the flags that the chart gives to `cleave install`. The mode is that of the configuration, and so is left out.
func optionsOf(flags []string) nodeinstall.Options {
	o := nodeinstall.Options{ConfigPath: config.DefaultPath, HasConfig: true, ModeIsGiven: true}
	values := map[string]*string{
		"--images": &o.Images, "--containers": &o.Containers, "--containerd": &o.Containerd.Containerd, "--containerd-config": &o.Containerd.MainFile,
	}
	for _, flag := range flags {
		o.Redirect, o.Split = o.Redirect || flag == redirectFlag, o.Split || flag == splitFlag
		if name, value, _ := strings.Cut(flag, "="); values[name] != nil {
			*values[name] = value
		}
	}
	return o
}

// moves reports whether options name other disks.
func moves(o nodeinstall.Options) bool { return o.Images != "" || o.Containers != "" }
