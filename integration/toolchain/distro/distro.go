// Package distro installs the programs that tests and the demo need from the distribution: runc, a
// static busybox, the filesystem tools, CNI plugins, a C compiler for the race detector, and in
// separate sets the packages for booting a machine or a guest. As root on a Debian machine it
// installs what is missing.
package distro

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"

	"github.com/cleave-cri/cleave/lab/busybox"
)

// A need is one required program and its package.
type need struct {
	pkg     string
	what    string
	present func() bool
}

// A Set is the needs of one kind of targets.
type Set string

const (
	// Tests is what `make test` and the demo need.
	Tests Set = "tests"
	// Guest is what booting a guest needs in addition: some 400 MB, so only the targets that boot
	// one install it.
	Guest Set = "guest"
	// Nspawn is what booting a machine under systemd-nspawn needs in addition.
	Nspawn Set = "nspawn"
	// Browser is what the tests of the page need in addition.
	Browser Set = "browser"
	// Gdu is the program that the first answer is compared with.
	Gdu Set = "gdu"
)

func (s Set) needs() []need {
	if s == Gdu {
		return []need{{"gdu", "gdu", command("gdu")}}
	}
	if s == Browser {
		return []need{
			{"chromium", "chromium", command("chromium")},
			{"fonts-dejavu-core", "a font", func() bool { return exists("/usr/share/fonts/truetype/dejavu/DejaVuSans.ttf") }},
		}
	}
	root := []need{
		{"mmdebstrap", "mmdebstrap", command("mmdebstrap")},
		{"e2fsprogs", "mke2fs", command("mke2fs")},
		{"debian-archive-keyring", "the distribution's keys", func() bool { return exists("/usr/share/keyrings/debian-archive-keyring.gpg") }},
	}
	if s == Nspawn {
		return append(root,
			need{"systemd-container", "systemd-nspawn", command("systemd-nspawn")},
			need{"iproute2", "ip", command("ip")},
			need{"mount", "losetup", command("losetup")},
			need{"busybox-static", "a statically linked busybox", staticBusybox},
		)
	}
	if s == Guest {
		return append(root,
			need{"qemu-system-x86", "qemu-system-x86_64", command("qemu-system-x86_64")},
			need{"libseccomp-dev", "seccomp.h, to build runc", func() bool { return exists("/usr/include/seccomp.h") }},
			need{"pkgconf", "pkg-config", command("pkg-config")},
			need{"seabios", "the guest's firmware", func() bool { return exists("/usr/share/seabios/bios-256k.bin") }},
			need{"xfsprogs", "mkfs.xfs", command("mkfs.xfs")},
		)
	}
	return []need{
		{"runc", "runc", command("runc")},
		{"busybox-static", "a statically linked busybox", staticBusybox},
		{"e2fsprogs", "mkfs.ext4", command("mkfs.ext4")},
		{"xfsprogs", "mkfs.xfs", command("mkfs.xfs")},
		{"btrfs-progs", "mkfs.btrfs", command("mkfs.btrfs")},
		{"cloud-guest-utils", "growpart", command("growpart")},
		{"fdisk", "sfdisk", command("sfdisk")},
		{"erofs-utils", "mkfs.erofs", command("mkfs.erofs")},
		{"fuse-overlayfs", "fuse-overlayfs", command("fuse-overlayfs")},
		{"fuse3", "mount.fuse3", command("mount.fuse3")},
		{"mount", "losetup", command("losetup")},
		{"util-linux", "nsenter, ipcmk", func() bool { return command("nsenter")() && command("ipcmk")() }},
		{"containernetworking-plugins", "CNI plugins", func() bool { return exists("/usr/lib/cni/ptp") && exists("/usr/lib/cni/portmap") }},
		{"procps", "sysctl", command("sysctl")},
		{"logrotate", "logrotate", command("logrotate")},
		{"iptables", "iptables", command("iptables")},
		{"systemd", "systemd-analyze", command("systemd-analyze")},
		{"gcc", "a C compiler", command("gcc")},
		{"libc6-dev", "the C library's headers", func() bool { return exists("/usr/include/stdlib.h") }},
	}
}

func command(name string) func() bool {
	return func() bool {
		_, err := exec.LookPath(name)
		return err == nil
	}
}

func staticBusybox() bool {
	_, err := busybox.Find()
	return err == nil
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// Missing lists the packages for missing programs.
func (s Set) Missing() []string {
	var pkgs []string
	for _, n := range s.needs() {
		if !n.present() {
			pkgs = append(pkgs, n.pkg)
		}
	}
	return pkgs
}

// Ensure installs the missing packages. If it can't (not root, no apt-get) the error is one line
// that names them.
func (s Set) Ensure(ctx context.Context, progress io.Writer) error {
	pkgs := s.Missing()
	if len(pkgs) == 0 {
		return nil
	}
	byHand := "install them first: apt-get install " + strings.Join(pkgs, " ")
	if os.Geteuid() != 0 {
		return fmt.Errorf("find packages that %s need: %s missing and we are not root; %s", s.who(), strings.Join(pkgs, ", "), byHand)
	}
	if !command("apt-get")() {
		return fmt.Errorf("find packages that %s need: %s missing and there is no apt-get; install the same with your distribution's tool", s.who(), strings.Join(pkgs, ", "))
	}
	fmt.Fprintf(progress, "deps: installing %s with apt-get; about a minute\n", strings.Join(pkgs, " "))
	install := append([]string{"install", "-y", "-q", "--no-install-recommends"}, pkgs...)
	if err := aptGet(ctx, install...); err != nil {
		// A new machine has no package lists, or old ones: update them, and try again.
		if err := aptGet(ctx, "update", "-q"); err != nil {
			return fmt.Errorf("%w; %s", err, byHand)
		}
		if err := aptGet(ctx, install...); err != nil {
			return fmt.Errorf("%w; %s", err, byHand)
		}
	}
	if left := s.Missing(); len(left) > 0 {
		return fmt.Errorf("install %s: apt-get was content, but what %s should bring is still not there", strings.Join(pkgs, ", "), strings.Join(left, ", "))
	}
	return nil
}

// who returns who needs the set, for an error.
func (s Set) who() string {
	if s == Guest {
		return "guests"
	}
	if s == Nspawn {
		return "machines under systemd-nspawn"
	}
	if s == Browser {
		return "tests of the page"
	}
	if s == Gdu {
		return "the benchmark of the first answer"
	}
	return "tests and demo"
}

func aptGet(ctx context.Context, args ...string) error {
	var output bytes.Buffer
	cmd := exec.CommandContext(ctx, "apt-get", args...)
	cmd.Env = append(os.Environ(), "DEBIAN_FRONTEND=noninteractive")
	cmd.Stdout, cmd.Stderr = &output, &output
	if err := cmd.Run(); err != nil {
		var exit *exec.ExitError
		if errors.As(err, &exit) {
			return fmt.Errorf("apt-get %s: %w\n%s", strings.Join(args, " "), err, strings.TrimSpace(output.String()))
		}
		return fmt.Errorf("apt-get %s: %w", strings.Join(args, " "), err)
	}
	return nil
}
