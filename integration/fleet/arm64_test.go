package fleet

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/cleave-cri/cleave/lab/cachedir"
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

// systemForARM64 returns the folder that fetchARM64 has filled.
func systemForARM64(t *testing.T, s shell) string {
	t.Helper()
	dir, err := cachedir.For("arm64")
	check(t, err)
	check(t, os.MkdirAll(dir, 0o755))
	s.do(t, "env", "--chdir="+dir, "sh", "-ec", fetchARM64)
	return dir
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
	c := shell{run: requested(t)}
	system := systemForARM64(t, c)
	root := filepath.Join(c.run.Dir(), "root")
	c.do(t, "cp", "-a", filepath.Join(system, "root"), root)
	build(t, filepath.Join(root, "usr/bin/cleave"), "for-arm64", "arm64")
	check(t, os.WriteFile(filepath.Join(root, "init"), []byte(arm64Init), 0o755))
	said := c.do(t, "sh", "-ec", "cd "+root+`; find . | cpio --quiet -o -H newc >../initrd
		timeout 600 qemu-system-aarch64 -M virt -cpu cortex-a72 -m 1024 -nographic -nic none -no-reboot -kernel `+system+`/vmlinuz -initrd ../initrd -append 'quiet panic=-1' </dev/null`)
	t.Log(said)
	contains(t, said, "aarch64", "for-arm64", "through cleave: 1 answer")
}
