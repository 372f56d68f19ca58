package guest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/lab/cachedir"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/flock"
	"github.com/cleave-cri/cleave/lab/rootfs"
	"github.com/cleave-cri/cleave/lab/sweep"
)

const (
	// kernelPackage depends on the newest kernel for virtual machines: ext4 and NVMe are built in,
	// so it needs no initrd.
	kernelPackage = "linux-image-cloud-amd64"
	// rootSize is the size of the root filesystem in mke2fs's notation. The file is sparse, some
	// 250 MB of it are written.
	rootSize = "4G"

	kernelFile = "vmlinuz"
	imageFile  = "root.img"
)

// guestPackages are installed in the guest in addition to the essential ones and their
// dependencies. mkfs.xfs runs on the host, because xfsprogs needs python.
func guestPackages() []string {
	return []string{"systemd-sysv", "udev", "dbus", "runc", "iproute2", "kmod", "e2fsprogs"}
}

// The guest's own files. The kubelet and containerd need /etc/hosts: without it no sandbox starts.
const (
	hosts = "127.0.0.1 localhost guest\n::1 localhost\n"
	// systemd waits for pods that still run at shutdown; with its default that would take 90
	// seconds.
	systemdConf = "[Manager]\nDefaultTimeoutStopSec=10s\n"
	// unit runs the host's command once everything else is up. Results are written to a serial line
	// that nothing else uses.
	unit = `[Unit]
Description=Run what the host passed in
After=multi-user.target

[Service]
Type=exec
ExecStart=/usr/local/lib/guest/run
ExecStopPost=/usr/bin/systemctl --no-block poweroff
StandardOutput=tty
StandardError=tty
TTYPath=/dev/ttyS1
Delegate=yes

[Install]
WantedBy=multi-user.target
`
	// script is that unit's program: it unpacks a tar from one disk, packs one to another, and
	// prints one line with both exit codes.
	script = `#!/bin/sh
mkdir -p /guest/out
cd /guest || exit 1
udevadm settle
rc=125
if tar xf /dev/disk/by-id/virtio-` + inSerial + `; then
	./run
	rc=$?
fi
journalctl --boot --no-pager >out/journal.log 2>&1
tar cf /dev/disk/by-id/virtio-` + outSerial + ` -C out .
tarred=$?
sync
echo
echo "` + exitLine + ` $rc $tarred"
`
)

// rootFiles are the files that the recipe adds to the root. The masked units would use the serial
// lines for a login.
func rootFiles() rootfs.Files {
	return rootfs.Files{
		"/etc/hosts":                              {Content: hosts},
		"/etc/hostname":                           {Content: "guest\n"},
		"/etc/resolv.conf":                        {},
		"/etc/systemd/system.conf.d/guest.conf":   {Content: systemdConf},
		"/etc/systemd/system/guest.service":       {Content: unit},
		"/usr/local/lib/guest/run":                {Content: script, Mode: 0o755},
		"/etc/systemd/journald.conf.d/guest.conf": {Content: "[Journal]\nStorage=volatile\n"},

		"/etc/systemd/system/serial-getty@ttyS0.service":            {Link: "/dev/null"},
		"/etc/systemd/system/serial-getty@ttyS1.service":            {Link: "/dev/null"},
		"/etc/systemd/system/getty.target":                          {Link: "/dev/null"},
		"/etc/systemd/system/multi-user.target.wants/guest.service": {Link: "../guest.service"},
	}
}

func imageArgs(tree, image string) []string {
	return []string{"-q", "-F", "-t", "ext4", "-m", "0", "-d", tree, image, rootSize}
}

// recipe is a hash of everything that determines the result except the kernel's version, which is
// in the name beside it.
func recipe() string {
	return rootfs.Key(guestPackages(), rootFiles(), append(imageArgs("", ""), kernelPackage)...)
}

// System is what a guest boots: a kernel and the image of its root filesystem, both in the cache.
type System struct {
	kernel, image string
	// Version is the kernel's version, as its package names it: 6.1.0-57-cloud-amd64.
	Version string
}

// Root returns the root that guests boot. It makes one if the cache has none for this recipe and
// for the kernel that the machine's package lists offer: that takes half a minute and needs the
// distribution's package servers. A machine without package lists uses the newest cached kernel.
// Temporary files are in the run's folder. Progress is written to progress.
func Root(ctx context.Context, run *cleanup.Run, progress io.Writer) (_ System, err error) {
	if runtime.GOARCH != "amd64" {
		return System{}, fmt.Errorf("make the guest's root: only for amd64, this is %s", runtime.GOARCH)
	}
	cache, err := cachedir.For("guest")
	if err != nil {
		return System{}, err
	}
	kernel, lookErr := newestKernel(ctx)
	if lookErr != nil {
		if s, ok := newestCached(cache); ok {
			return s, nil
		}
		return System{}, fmt.Errorf("make the guest's root: %w", lookErr)
	}
	s := cached(cache, kernel)
	if s.complete() {
		return s, nil
	}
	dir := filepath.Dir(s.image)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return System{}, fmt.Errorf("make the guest's cache folder: %w", err)
	}
	lock, err := flock.Take(ctx, dir+".lock", func() { fmt.Fprintln(progress, "guest: waiting for another process that makes the root") })
	if err != nil {
		return System{}, err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	if s.complete() {
		return s, nil
	}
	fmt.Fprintf(progress, "guest: making a root with %s and kernel %s; half a minute, then it is cached\n", strings.Join(guestPackages(), ", "), kernel.version)
	start := time.Now()
	if err := s.make(ctx, run, kernel); err != nil {
		return System{}, fmt.Errorf("make the guest's root: %w; if the package servers can't be reached from here, copy %s from a machine that has it", err, dir)
	}
	fmt.Fprintf(progress, "guest: root made, %s\n", time.Since(start).Round(time.Second))
	return s, nil
}

// cached returns the cache paths for a kernel, whether they exist or not.
func cached(cache string, k kernel) System {
	dir := filepath.Join(cache, strings.Join([]string{recipe(), k.version, k.release()}, "_"))
	return System{kernel: filepath.Join(dir, kernelFile), image: filepath.Join(dir, imageFile), Version: k.release()}
}

// complete says whether both files exist: the image is renamed into place last.
func (s System) complete() bool {
	for _, file := range []string{s.image, s.kernel} {
		if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() {
			return false
		}
	}
	return true
}

// newestCached is the newest root made by this recipe.
func newestCached(cache string) (System, bool) {
	images, err := filepath.Glob(filepath.Join(cache, recipe()+"_*", imageFile))
	if err != nil || len(images) == 0 {
		return System{}, false
	}
	age := func(path string) time.Time {
		info, err := os.Stat(path)
		if err != nil {
			return time.Time{}
		}
		return info.ModTime()
	}
	newest := slices.MaxFunc(images, func(a, b string) int { return cmp.Or(age(a).Compare(age(b)), cmp.Compare(a, b)) })
	_, kernelOf, _ := strings.Cut(filepath.Base(filepath.Dir(newest)), "_")
	version, release, _ := strings.Cut(kernelOf, "_")
	s := cached(cache, kernel{pkg: kernelPrefix + release, version: version})
	return s, s.complete()
}

// A kernel is a package that contains a kernel.
type kernel struct{ pkg, version string }

// release is the kernel's release as in uname.
func (k kernel) release() string { return strings.TrimPrefix(k.pkg, kernelPrefix) }

const kernelPrefix = "linux-image-"

var kernelDepends = regexp.MustCompile(`(?m)^Depends: .*\b(linux-image-[0-9][^ ,]*) \(= ([^)]+)\)`)

// newestKernel asks the package lists which kernel the machine would install.
func newestKernel(ctx context.Context) (kernel, error) {
	out, err := rootfs.Output(ctx, "", nil, "apt-cache", "show", "--no-all-versions", kernelPackage)
	if err != nil {
		return kernel{}, fmt.Errorf("find a kernel: %w; run apt-get update, on Debian %s", err, rootfs.Suite)
	}
	m := kernelDepends.FindStringSubmatch(out)
	if m == nil {
		return kernel{}, fmt.Errorf("find a kernel: the package lists don't say which kernel %s depends on", kernelPackage)
	}
	return kernel{pkg: m[1], version: m[2]}, nil
}

// make builds the root in the run's folder and puts it into the cache.
func (s System) make(ctx context.Context, run *cleanup.Run, k kernel) (err error) {
	work := filepath.Join(run.Dir(), "guest-root")
	if err := os.Mkdir(work, 0o755); err != nil {
		return err
	}
	scope := sweep.Scope{Dir: work}
	defer func() { err = errors.Join(err, sweep.Files(scope)) }()
	tree, unpacked := filepath.Join(work, "tree"), filepath.Join(work, "kernel")
	env := append(run.Env(), "TMPDIR="+work)
	if err := rootfs.Make(ctx, tree, env, guestPackages(), rootFiles()); err != nil {
		return err
	}
	if _, err := rootfs.Output(ctx, work, env, "apt-get", "download", "-q", k.pkg+"="+k.version); err != nil {
		return err
	}
	debs, err := filepath.Glob(filepath.Join(work, k.pkg+"_*.deb"))
	if err != nil || len(debs) != 1 {
		return fmt.Errorf("download %s: apt-get succeeded, but left %d packages: %w", k.pkg, len(debs), err)
	}
	if _, err := rootfs.Output(ctx, work, env, "dpkg-deb", "-x", debs[0], unpacked); err != nil {
		return err
	}
	if err := os.Rename(filepath.Join(unpacked, "lib", "modules"), filepath.Join(tree, "usr", "lib", "modules")); err != nil {
		return fmt.Errorf("put the modules into the root: %w", err)
	}
	if _, err := rootfs.Output(ctx, work, env, "chroot", tree, "depmod", s.Version); err != nil {
		return err
	}
	return s.keep(ctx, env, tree, filepath.Join(unpacked, "boot", "vmlinuz-"+s.Version))
}

// keep puts kernel and root into the cache, the root's image last and by a rename: a cached image
// is always complete.
func (s System) keep(ctx context.Context, env []string, tree, vmlinuz string) error {
	content, err := os.ReadFile(vmlinuz)
	if err != nil {
		return fmt.Errorf("find the kernel in its package: %w", err)
	}
	if err := os.WriteFile(s.kernel, content, 0o644); err != nil {
		return err
	}
	part := s.image + ".part" // one name, and the lock is held: a file left by an earlier run is overwritten
	if err := os.Remove(part); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if _, err := rootfs.Output(ctx, filepath.Dir(s.image), env, "mke2fs", imageArgs(tree, part)...); err != nil {
		return err
	}
	return os.Rename(part, s.image)
}
