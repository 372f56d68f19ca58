package guest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/lab/cachedir"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/flock"
	"github.com/cleave-cri/cleave/lab/rootfs"
	"github.com/cleave-cri/cleave/lab/sweep"
)

const (
	// fetchKernel unpacks the newest kernel for virtual machines. It has ext4 and NVMe built in, so it
	// needs no initrd, which installing its package would make.
	fetchKernel = `cd /tmp
apt-get download -q $(apt-cache depends linux-image-cloud-amd64 | sed -n 's/.*Depends: //p')
dpkg-deb -x linux-image-*.deb kernel
mv kernel/usr/lib/modules /usr/lib/
mv kernel/boot/vmlinuz-* /boot/
rm -r kernel linux-image-*.deb
depmod $(ls /usr/lib/modules)
`
	// allowLogin lets root log in from the guest itself. The server is started only for that.
	allowLogin = `ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519
cp ~/.ssh/id_ed25519.pub ~/.ssh/authorized_keys
systemctl disable ssh.service
`
	// rootSize is the size of the root filesystem in mke2fs's notation. The file is sparse.
	rootSize = "4G"

	// kernelPrefix and the kernel's release name its file.
	kernelPrefix = "vmlinuz-"
	imageFile    = "root.img"
)

// recipe is a Debian 13 with systemd, AppArmor and logins, and with more packages.
func recipe(more []string) rootfs.Recipe {
	packages := []string{"apt", "systemd-sysv", "udev", "dbus", "kmod", "iproute2", "apparmor", "libpam-systemd", "openssh-server", "openssh-client"}
	return rootfs.Recipe{Release: rootfs.Debian13, Packages: append(packages, more...), Script: fetchKernel + allowLogin, Files: rootFiles()}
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
	// login is the program behind [Login].
	login = `#!/bin/sh
systemctl start ssh.service || exit
exec ssh -n -o BatchMode=yes -o NoHostAuthenticationForLocalhost=yes root@127.0.0.1 "$@"
`
)

// Login is a program in the guest that runs its arguments as root runs them after logging in: in a
// session's scope, and not in a service's cgroup.
const Login = "/usr/local/lib/guest/login"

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
		Login:                                     {Content: login, Mode: 0o755},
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

// System is what a guest boots: a kernel and the image of its root filesystem, both in the cache.
type System struct {
	kernel, image string
	// Version is the kernel's release, as in uname.
	Version string
}

// Root returns the root that guests boot, with these packages of Debian in addition to a plain
// system's. If the cache has none it makes one, which takes two minutes and needs Debian's package
// servers. Temporary files are in the run's folder. Progress is written to progress.
func Root(ctx context.Context, run *cleanup.Run, progress io.Writer, packages []string) (_ System, err error) {
	if runtime.GOARCH != "amd64" {
		return System{}, fmt.Errorf("make the guest's root: only for amd64, this is %s", runtime.GOARCH)
	}
	cache, err := cachedir.For("guest")
	if err != nil {
		return System{}, err
	}
	wanted := recipe(packages)
	dir := filepath.Join(cache, wanted.Key(imageArgs("", "")...))
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return System{}, fmt.Errorf("make the guest's cache folder: %w", err)
	}
	lock, err := flock.Take(ctx, dir+".lock", func() { fmt.Fprintln(progress, "guest: waiting for another process that makes the root") })
	if err != nil {
		return System{}, err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	if s := cached(dir); s.complete() {
		return s, nil
	}
	fmt.Fprintln(progress, "guest: making a root with Debian 13; two minutes, then it is cached")
	start := time.Now()
	if err := makeRoot(ctx, run, wanted, dir); err != nil {
		return System{}, fmt.Errorf("make the guest's root: %w; if the package servers can't be reached from here, copy %s from a machine that has it", err, dir)
	}
	fmt.Fprintf(progress, "guest: root made, %s\n", time.Since(start).Round(time.Second))
	return cached(dir), nil
}

// cached returns the system in a folder of the cache, which may not be complete.
func cached(dir string) System {
	s := System{image: filepath.Join(dir, imageFile)}
	if kernel, err := kernelIn(dir); err == nil {
		s.kernel = kernel
		s.Version = strings.TrimPrefix(filepath.Base(kernel), kernelPrefix)
	}
	return s
}

// kernelIn returns the path of the only kernel in a folder.
func kernelIn(dir string) (string, error) {
	names, err := fs.Glob(os.DirFS(dir), kernelPrefix+"*")
	if err != nil {
		return "", err
	}
	if len(names) != 1 {
		return "", fmt.Errorf("find the kernel: %s has %d", dir, len(names))
	}
	return filepath.Join(dir, names[0]), nil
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

// makeRoot builds the root in the run's folder, and puts its kernel and its image into dir in place
// of what an interrupted attempt has left there.
func makeRoot(ctx context.Context, run *cleanup.Run, wanted rootfs.Recipe, dir string) (err error) {
	work := filepath.Join(run.Dir(), "guest-root")
	if err := os.Mkdir(work, 0o755); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, sweep.Files(sweep.Scope{Dir: work})) }()
	tree := filepath.Join(work, "tree")
	env := append(run.Env(), "TMPDIR="+work)
	if err := wanted.Make(ctx, tree, env); err != nil {
		return err
	}
	kernel, err := kernelIn(filepath.Join(tree, "boot"))
	if err != nil {
		return err
	}
	if err := sweep.Files(sweep.Scope{Dir: dir}); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}
	if _, err := rootfs.Output(ctx, work, env, "mv", kernel, dir); err != nil {
		return err
	}
	image := filepath.Join(dir, imageFile)
	if _, err := rootfs.Output(ctx, dir, env, "mke2fs", imageArgs(tree, image+".part")...); err != nil {
		return err
	}
	return os.Rename(image+".part", image)
}
