package guest

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/lab/guest"
)

// lvmScript has the shell functions of TestLogicalVolumes. Each case makes the volume my-vg/my-lv on the disks $a and $b.
const lvmScript = `set -eux
PATH=$PATH:/guest
failed=
modprobe -a loop dm_thin_pool
available() { sync -f /srv; df -B1 --output=avail /srv | tail -1; }
begin() {
	truncate -s 1G a.img b.img
	a=$(losetup -fP --show a.img) b=$(losetup -fP --show b.img)
	mkfs="mkfs.ext4 -q" cleave=cleave after=true
}
# The daemon's unit has no access to disks either.
as_daemon() { systemd-run -q --wait --pipe -p PrivateDevices=yes /guest/cleave; }
# LVM's own directories are on the full volume, as they are when that is the root.
fill() {
	$mkfs /dev/my-vg/my-lv
	mount /dev/my-vg/my-lv /srv
	for dir in archive backup; do cp -a /etc/lvm/$dir /srv; mount --bind /srv/$dir /etc/lvm/$dir; done
	fallocate -l $(($(available) - 8000000)) /srv/data
	cat /dev/zero >/srv/more || sync
	cat /dev/zero >/srv/rest || sync
}
follow() {
	$cleave >out/$1.before
	before=$(available)
	line=$(sed -n 's/^FIX *//p' out/$1.before)
	sh -c "$line" </dev/null || failed="$failed $1"
	echo $(($(available) - before)) >out/$1.gained
	$cleave >out/$1.after
	$after
}
end() {
	umount /etc/lvm/archive /etc/lvm/backup /srv
	vgremove -ff my-vg
	losetup -d $a $b
	rm a.img b.img
	udevadm settle
}
`

type lvmCase struct {
	name, setUp string
	// fix is how the first line of FIX begins, and grows says that it ends the shortage.
	fix   string
	grows bool
}

// TestLogicalVolumes fills logical volumes to the last byte, and runs the first line of FIX as it is printed.
func TestLogicalVolumes(t *testing.T) {
	t.Parallel()
	run, system := labWith(t, []string{"lvm2", "thin-provisioning-tools", "e2fsprogs", "xfsprogs", "btrfs-progs", "cloud-guest-utils", "fdisk"})
	const volume = "lvcreate -y -L 320M -n my-lv my-vg"
	const plain = "vgcreate my-vg $a; " + volume
	cases := []lvmCase{
		{"free-extents", plain + "; after='grep -q extent_count.=.255 /etc/lvm/backup/my-vg'", `lvextend -r -An -l \+100%FREE my-vg/my-lv && vgcfgbackup my-vg `, true},
		{"xfs-beside-another", plain + "; lvcreate -an -Zn -L 100M -n other my-vg; mkfs='mkfs.xfs -q'", `lvextend -r -An -l \+80 my-vg/my-lv `, true},
		{"btrfs", plain + "; mkfs='mkfs.btrfs -q -M'", `lvextend -An .* && btrfs filesystem resize 1:max /srv `, true},
		{"second-disk-for-a-daemon", "vgcreate my-vg $a; lvcreate -y -l 100%FREE -n my-lv my-vg; vgextend my-vg $b; cleave=as_daemon", `lvextend -r `, true},
		{
			"partition-must-grow", "echo size=400M | sfdisk -q -X gpt $a; udevadm settle; vgcreate my-vg ${a}p1; lvcreate -y -l 100%FREE -n my-lv my-vg",
			`LVM_SYSTEM_DIR= TMPDIR=/dev/shm growpart /dev/loop\d+ 1 && pvresize .* /dev/loop\d+p1 && lvextend -r `, true,
		},
		{
			"one-of-two-disks-has-grown", "vgcreate my-vg $a $b; lvcreate -y -l 100%FREE -n my-lv my-vg; truncate -s 2G b.img; losetup -c $b",
			`pvresize .* /dev/loop\d+ && lvextend -r `, true,
		},
		{
			"thin", "vgcreate my-vg $a; lvcreate -y -L 400M -T my-vg/pool; lvcreate -y -V 320M -T my-vg/pool -n my-lv",
			`lvextend -An -l \+60 my-vg/pool && lvextend -r -An -l \+80 my-vg/my-lv `, true,
		},
		{"an-inactive-volume-has-the-rest", plain + "; lvcreate -an -Zn -l 100%FREE -n other my-vg", `cleave du `, false},
		{"striped", "vgcreate my-vg $a $b; " + volume + " -i 2", `vgs my-vg `, false},
	}
	script := lvmScript
	cases = slices.DeleteFunc(cases, func(tc lvmCase) bool { return !regexp.MustCompile(os.Getenv(partsEnv)).MatchString(tc.name) })
	for _, tc := range cases {
		script += fmt.Sprintf("begin; %s; fill; follow %s; end\n", tc.setUp, tc.name)
	}
	r, err := guest.Run(t.Context(), run, guest.Options{
		System: system, Command: script + `test -z "$failed"`, Limit: 30 * time.Minute, Files: map[string]guest.File{"cleave": {Path: cleave.Path(t)}},
	})
	if err != nil {
		t.Errorf("%v\n%s", err, r.Said)
	}
	for _, tc := range cases {
		t.Run(tc.name, func(t *testing.T) {
			read := func(suffix string) string {
				text, err := os.ReadFile(filepath.Join(r.Output, tc.name+suffix))
				check(t, err)
				return string(text)
			}
			before := read(".before")
			t.Log(before)
			if !regexp.MustCompile(`(?m)^FIX +(` + tc.fix + `)`).MatchString(before) {
				t.Fatalf("FIX does not begin with %s", tc.fix)
			}
			if !tc.grows {
				if strings.Contains(before, "lvextend -r -An") {
					t.Error("FIX has an lvextend that can't work")
				}
				return
			}
			if after := read(".after"); strings.Contains(after, "SHORT") {
				t.Errorf("the volume is still short:\n%s", after)
			}
			gained, err := strconv.ParseInt(strings.TrimSpace(read(".gained")), 10, 64)
			check(t, err)
			promise := resource.MustParse(regexp.MustCompile(`# adds (\S+):`).FindStringSubmatch(before)[1])
			t.Logf("promised %d, gained %d", promise.Value(), gained)
			// On volumes this small, refilling root's reserve takes a large part.
			if gained < promise.Value()*8/10 || gained > promise.Value()*11/10 {
				t.Error("the gain is not what FIX has promised")
			}
		})
	}
}
