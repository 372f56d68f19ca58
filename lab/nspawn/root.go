package nspawn

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/lab/cachedir"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/flock"
	"github.com/cleave-cri/cleave/lab/namespaces"
	"github.com/cleave-cri/cleave/lab/rootfs"
	"github.com/cleave-cri/cleave/lab/sweep"
)

// initPath is where initScript is in a machine.
const initPath = "/usr/local/lib/nspawn/init"

//go:embed init.sh
var initScript string

// recipe is the root that all machines share.
func recipe() rootfs.Recipe {
	return rootfs.Recipe{
		Release:  rootfs.Debian12,
		Packages: []string{"systemd-sysv", "dbus", "runc", "iproute2", "iptables", "containernetworking-plugins", "sudo", "mount", "procps", "apt"},
	}
}

// machineFiles are what every machine gets on top of the packages.
func machineFiles(name, address string) rootfs.Files {
	files := rootfs.Files{
		initPath:           {Content: initScript, Mode: 0o755},
		"/etc/hostname":    {Content: name + "\n"},
		"/etc/hosts":       {Content: "127.0.0.1 localhost\n::1 localhost\n" + address + " " + name + "\n"},
		"/etc/resolv.conf": {},
		"/etc/machine-id":  {},
		"/opt/cni/bin":     {Link: "../../usr/lib/cni"},
		// Pods that still run at shutdown are waited for, by default for 90 seconds.
		"/etc/systemd/system.conf.d/nspawn.conf": {Content: "[Manager]\nDefaultTimeoutStopSec=10s\n"},
		// The journal is complete, and takes nothing of the disk that a test measures or fills.
		"/etc/systemd/journald.conf.d/nspawn.conf": {Content: "[Journal]\nStorage=volatile\nRuntimeMaxUse=200M\nRateLimitBurst=0\nReadKMsg=no\n"},
		// Not every host's kernel has nftables.
		"/etc/alternatives/iptables":  {Link: "/usr/sbin/iptables-legacy"},
		"/etc/alternatives/ip6tables": {Link: "/usr/sbin/ip6tables-legacy"},
	}
	for path, value := range namespaces.KubeletSysctls() {
		files[filepath.Join(filepath.Dir(initPath), "sysctls", path)] = rootfs.File{Content: value + "\n"}
	}
	// Nobody logs in, and the kernel is not the machine's to set up.
	for _, unit := range []string{
		"getty.target", "console-getty.service", "systemd-modules-load.service", "systemd-binfmt.service", "systemd-pstore.service",
		"systemd-random-seed.service", "proc-sys-fs-binfmt_misc.automount", "modprobe@.service", "sys-kernel-config.mount",
		"sys-kernel-debug.mount", "sys-kernel-tracing.mount", "sys-fs-fuse-connections.mount", "dev-hugepages.mount",
	} {
		files["/etc/systemd/system/"+unit] = rootfs.File{Link: "/dev/null"}
	}
	return files
}

// System is what a machine boots: a root filesystem in the cache, which never changes.
type System struct{ tree string }

// Root returns the root that machines boot. If the cache has none it makes one, which takes half a
// minute and needs the distribution's package servers, and says so to progress.
func Root(ctx context.Context, run *cleanup.Run, progress io.Writer) (_ System, err error) {
	cache, err := cachedir.For("nspawn")
	if err != nil {
		return System{}, err
	}
	if err := os.MkdirAll(cache, 0o755); err != nil {
		return System{}, fmt.Errorf("make the cache folder for machines: %w", err)
	}
	s := System{tree: filepath.Join(cache, recipe().Key())}
	lock, err := flock.Take(ctx, s.tree+".lock", nil)
	if err != nil {
		return System{}, err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	if _, err := os.Stat(s.tree); err == nil {
		return s, nil
	}
	fmt.Fprintf(progress, "nspawn: making a root with %s; half a minute, then it is cached\n", strings.Join(recipe().Packages, ", "))
	start := time.Now()
	if err := s.make(ctx, run); err != nil {
		return System{}, fmt.Errorf("make the root for machines: %w", err)
	}
	fmt.Fprintf(progress, "nspawn: root made, %s\n", time.Since(start).Round(time.Second))
	return s, nil
}

// make builds the root in the run's folder, where mmdebstrap's mounts are cleaned up after it, and
// moves it into the cache. It gets its name last: a cached root is always complete.
func (s System) make(ctx context.Context, run *cleanup.Run) (err error) {
	work, err := os.MkdirTemp(run.Dir(), "root-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, sweep.Files(sweep.Scope{Dir: work})) }()
	tree, part := filepath.Join(work, "tree"), s.tree+".part"
	if err := recipe().Make(ctx, tree, append(run.Env(), "TMPDIR="+work)); err != nil {
		return err
	}
	if err := sweep.Files(sweep.Scope{Dir: part}); err != nil {
		return err
	}
	if _, err := rootfs.Output(ctx, work, run.Env(), "mv", tree, part); err != nil {
		return err
	}
	return os.Rename(part, s.tree)
}
