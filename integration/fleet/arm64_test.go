package fleet

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/lab/cachedir"
	"github.com/cleave-cri/cleave/lab/cleanup"
)

// fetchARM64 unpacks Debian's kernel, busybox and containerd for arm64 into the working folder,
// with package lists of its own, and installs the emulator.
const fetchARM64 = `[ ! -e done ] || exit 0
command -v qemu-system-aarch64 && command -v cpio || apt-get install -y -q --no-install-recommends qemu-system-arm cpio
mkdir -p lists/partial cache root; : >status
apt="-q -o APT::Architecture=arm64 -o APT::Architectures=arm64 -o Dir::State::Lists=$PWD/lists -o Dir::Cache=$PWD/cache -o Dir::State::Status=$PWD/status -o APT::Sandbox::User=root"
apt-get $apt update
apt-get $apt download busybox-static containerd libc6 $(apt-cache $apt depends linux-image-cloud-arm64 | awk '/Depends:/ { print $2 }')
for deb in *.deb; do dpkg-deb -x $deb root; done
mv root/boot/vmlinuz-* vmlinuz
rm -r *.deb lists cache root/lib/modules root/usr/share root/usr/lib/*/gconv root/usr/bin/containerd-*
touch done`

func downloadARM64(ctx context.Context, run *cleanup.Run) error {
	if !strings.Contains(strings.Join(os.Args, " "), "ARM64") {
		return nil
	}
	dir, err := cachedir.For("arm64")
	if err == nil {
		err = os.MkdirAll(dir, 0o755)
	}
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, "sh", "-ec", fetchARM64)
	cmd.Dir, cmd.Env = dir, run.Env()
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("fetch a system for arm64: %w\n%s", err, out)
	}
	return nil
}

// arm64Init is the guest's first process. `cleave status` has the runtime's name from a call of
// cleave's own; ctr makes one through cleave.
const arm64Init = `#!/bin/busybox sh
/bin/busybox --install -s /bin; export PATH=/bin:/usr/bin
mkdir -p /proc /sys /dev /run /tmp /var/lib/kubelet /var/log/pods
mount -t proc proc /proc; mount -t sysfs sys /sys; mount -t devtmpfs dev /dev; mount -t tmpfs -o mode=755 run /run
containerd >/tmp/containerd.log 2>&1 &
cleave serve --log-level warn &
for i in $(seq 30); do ctr --address /run/cleave/cleave.sock --connect-timeout 5s version >/tmp/answer 2>&1 && break; sleep 1; done
uname -m; cleave version; echo "through cleave: $(grep -c UUID /tmp/answer) answer"; cat /tmp/answer
poweroff -f
`

// TestARM64 boots a guest in which the program for arm64 serves a call in front of a real
// containerd.
func TestARM64(t *testing.T) {
	c := &cluster{run: requested(t)}
	system, err := cachedir.For("arm64")
	check(t, err)
	root := filepath.Join(c.run.Dir(), "root")
	c.do(t, "cp", "-a", filepath.Join(system, "root"), root)
	build(t, filepath.Join(root, "usr/bin/cleave"), "for-arm64", "arm64")
	check(t, os.WriteFile(filepath.Join(root, "init"), []byte(arm64Init), 0o755)) //nolint:gosec // a program
	said := c.do(t, "sh", "-ec", "cd "+root+`; find . | cpio --quiet -o -H newc >../initrd
		timeout 600 qemu-system-aarch64 -M virt -cpu cortex-a72 -m 1024 -nographic -nic none -no-reboot -kernel `+system+`/vmlinuz -initrd ../initrd -append 'quiet panic=-1' </dev/null`)
	t.Log(said)
	contains(t, said, "aarch64", "for-arm64", "through cleave: 1 answer")
}
