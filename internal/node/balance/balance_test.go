package balance

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/need"
)

const mib = 1 << 20

func TestMain(m *testing.M) {
	cleanup.Main()
	os.Exit(m.Run())
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// sh runs a script in a folder. `put FILE N` makes a file of N MiB.
func sh(t *testing.T, dir, script string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", `put() { mkdir -p "$(dirname "$1")"; head -c $2M /dev/zero >"$1"; }; `+script)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

// newDisk returns the top of a filesystem whose folder "owned" has 20 MiB.
func newDisk(t *testing.T, spec disk.Spec) (top string) {
	t.Helper()
	need.Loop(t)
	if top = filepath.Join(need.Lab(t).Dir(), "memory"); spec.FS == "tmpfs" {
		must(t, disk.Memory(top, 320*mib))
	} else {
		spec.Name, spec.SizeBytes = "d", 320*mib
		d, err := disk.Make(t.Context(), filepath.Dir(top), spec)
		must(t, err)
		top = d.Path()
	}
	sh(t, top, "put owned/data 20")
	return top
}

// diskAt has the figures of df, and of du for the folder "owned". The folder "layers" is left out as containerd's is.
func diskAt(t *testing.T, top string) Disk {
	t.Helper()
	owned, err := strconv.ParseInt(sh(t, top, "mkdir -p owned; sync -f .; du -sxB1 owned | cut -f1"), 10, 64)
	must(t, err)
	f, err := fsstats.NewProber().FilesystemOf(top)
	must(t, err)
	d := Disk{Filesystem: f, Thorough: true, Unowned: map[string][]string{}, Usage: func() Usage { return Usage{UsedBytes: int64(f.UsedBytes), OwnedBytes: owned} }}
	must(t, fsstats.EachMount(func(m fsstats.Mount) { d.Mounts = append(d.Mounts, m) }))
	for _, shown := range d.Mounts.Tops(f.Device) {
		d.Unowned[shown] = []string{top + "/owned", top + "/layers"}
	}
	return d
}

func measured(t *testing.T, d Disk) Balance {
	t.Helper()
	b := measure(t.Context(), d, func(Balance) {})
	t.Logf("%+v, spare %+v", b, b.Spare)
	return b
}

func TestParts(t *testing.T) {
	t.Parallel()
	type parts struct{ Files, Hidden, Snapshot, Overwritten, Shared, Unexplained int64 }
	const (
		cover = "put srv/a 10; put old/b 30; mount -t tmpfs cover old; put old/b 5; put layers/orphan 7"
		many  = "; mkdir many; cd many; seq 6000 | xargs touch"
		clone = "cp --reflink owned/data a; cp --reflink a b; dd if=/dev/zero of=b bs=1M count=4 conv=notrunc"
	)
	ext4, xfs, btrfs := disk.Spec{FS: disk.Ext4}, disk.Spec{FS: disk.XFS}, disk.Spec{FS: disk.Btrfs}
	for _, tc := range []struct {
		name      string
		spec      disk.Spec
		script    string
		want      parts
		snapshots []string
	}{
		{"ext4", ext4, cover + many, parts{Files: 17, Hidden: 30}, nil},
		{"xfs", xfs, cover + many, parts{Files: 17, Hidden: 30}, nil},
		{"xfs with a reverse map", disk.Spec{FS: disk.XFS, MkfsArgs: []string{"-m", "rmapbt=1"}}, cover + many, parts{Files: 17, Hidden: 30}, nil},
		{"btrfs", btrfs, cover + many, parts{Files: 17, Hidden: 30}, nil},
		{"tmpfs", disk.Spec{FS: "tmpfs"}, cover, parts{Files: 17, Hidden: 30}, nil},
		{"bound onto itself", ext4, "put a/f 10; mount --bind a a", parts{Files: 10}, nil},
		{"covered by a folder of the same disk", ext4, "put a/f 10; put b/f 5; mount --bind b a", parts{Files: 5, Hidden: 10}, nil},
		{"covered twice", ext4, "put a/b/f 10; mount -t tmpfs x a/b; mount -t tmpfs x a; mount -t tmpfs x a", parts{Hidden: 10}, nil},
		{"shown in part elsewhere", ext4, "put a/b/f 10; put a/g 5; mkdir c; mount --bind a/b c; mount -t tmpfs x a", parts{Files: 10, Hidden: 5}, nil},
		{"held by the kernel alone", ext4, "put f 10; touch ../kept; mount --bind f ../kept; rm f", parts{Unexplained: 10}, nil},
		{"reflinks on xfs", xfs, clone + "; xfs_spaceman -c 'prealloc -s' .", parts{Files: 40, Shared: 36}, nil},
		{"reflinks on btrfs", btrfs, clone, parts{Files: 40, Shared: 36}, nil},
		{"compression", disk.Spec{FS: disk.Btrfs, Options: []string{"compress=zlib"}}, "put a 12", parts{Files: 12, Shared: 31}, nil},
		{"small files on btrfs", btrfs, "put a 5; head -c 512000 /dev/zero | split -b 200 -a 4", parts{Files: 15, Shared: 10}, nil},
		{"truncated on btrfs", btrfs, "fallocate -l 6M a; sync -f .; truncate -s 1M a", parts{Files: 1, Overwritten: 5}, nil},
		{
			"snapshots", btrfs, "put a 30; mkdir s; for s in 1 2; do btrfs subvolume snapshot -r . s/$s; done; rm a; btrfs subvolume snapshot . s/3; btrfs subvolume create v; put v/a 5",
			parts{Files: 5, Snapshot: 30}, []string{"/s/1", "/s/2"},
		},
		{
			"unmounted subvolumes", btrfs,
			"btrfs subvolume create old; put old/a 30; btrfs subvolume snapshot . @; rm -r owned; cd ..; mkdir m; mount --bind fs/@ m; umount -l fs; mount --bind m fs; umount -l m",
			parts{Snapshot: 30}, []string{"/old"},
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			top := newDisk(t, tc.spec)
			sh(t, top, tc.script)
			b := measured(t, diskAt(t, top))
			round := func(bytes int64) int64 { return (max(bytes, -bytes) + mib/2) / mib }
			got := parts{round(b.FilesBytes), round(b.HiddenBytes), round(b.SnapshotBytes), round(b.OverwrittenBytes), round(b.SharedBytes), round(b.UnexplainedBytes)}
			if diff := cmp.Diff(tc.want, got) + cmp.Diff(tc.snapshots, b.Snapshots); diff != "" || b.Problems != nil || b.Spare != nil {
				t.Errorf("want no problems, no spare room, and these MiB (-want +got):\n%s", diff)
			}
		})
	}
}

// TestHiddenData: the printed command shows it and leaves it there. Without the capability the balance says what it lacks.
func TestHiddenData(t *testing.T) {
	t.Parallel()
	top := newDisk(t, disk.Spec{})
	sh(t, top, `put "it's old/copy/f" 30; mount -t tmpfs x "it's old"`)
	d := diskAt(t, top)
	for range 2 {
		b := measured(t, d)
		if len(b.Hidden) != 1 || !strings.Contains(sh(t, "/", b.Hidden[0].Step("").Command), "31M\t/mnt/it's old/copy") {
			t.Fatal("the hidden copy is not shown")
		}
	}
	result := make(chan Balance)
	go func() {
		runtime.LockOSThread() // the thread ends with the goroutine
		var none [2]unix.CapUserData
		if err := unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &none[0]); err != nil {
			t.Error(err)
		}
		result <- measured(t, d)
	}()
	b := <-result
	if b.UnexplainedBytes < 30*mib || !strings.Contains(fmt.Sprint(b.Problems), "CAP_SYS_ADMIN") {
		t.Error("want 30 MiB unexplained, and the reason")
	}
	explained := b
	explained.UnexplainedBytes = 0
	if got := explained.WithHidden(t.Context(), d.Filesystem, d.Mounts); got.HiddenBytes > 0 || len(got.Problems) > 0 {
		t.Errorf("with nothing unexplained there is nothing to look for: %+v", got)
	}
	if b = b.WithHidden(t.Context(), d.Filesystem, d.Mounts); b.HiddenBytes < 30*mib || b.UnexplainedBytes > mib || len(b.Problems) > 0 {
		t.Errorf("completed by a thread that may look there: %+v", b)
	}
}

// TestGrow: a full filesystem of 320 MiB is in a partition of 1 GiB, on a disk of 8 GiB.
func TestGrow(t *testing.T) {
	t.Parallel()
	for _, fs := range disk.Filesystems() {
		t.Run(string(fs), func(t *testing.T) {
			t.Parallel()
			need.Loop(t)
			need.Tools(t, "growpart", "sfdisk")
			dir := need.Lab(t).Dir()
			device := sh(t, dir, "truncate -s 8G image; echo ,1G | sfdisk -q image; losetup -fP --show image")
			held, err := os.Open(device) // the device goes with its last user
			must(t, err)
			t.Cleanup(func() { must(t, held.Close()) })
			mkfs := map[disk.FS]string{disk.Ext4: "mkfs.ext4 -q -T default $p 320M", disk.XFS: "mkfs.xfs -q -d size=320m $p", disk.Btrfs: "mkfs.btrfs -q -b 320M $p"}[fs]
			sh(t, dir, "d="+device+"; p=${d}p1; losetup -d $d; partx -u $d; "+mkfs+"; mkdir fs; mount $p fs; mkdir fs/owned; fallocate -l 200M fs/a; ! cat /dev/zero >fs/b")
			top := dir + "/fs"
			d := diskAt(t, top)
			spare := measured(t, d).Spare
			if spare == nil || spare.InDeviceBytes/mib != 704 || spare.AfterBytes != 7167*mib || spare.ElsewhereBytes != 0 {
				t.Fatal("want 704 MiB in the partition, and 7167 MiB after it")
			}
			step := spare.Steps(d.Filesystem, top)[0]
			script := "export TMPDIR=" + top + "; " + step.Command
			if fs == disk.Ext4 { // growing it online needs CAP_SYS_RESOURCE, which containers lack
				script = "umount fs; e2fsck -fp " + spare.Device + "; " + step.Command + "; mount " + spare.Device + " fs"
			}
			sh(t, dir, script)
			after := diskAt(t, top)
			gained := int64(after.AvailableBytes - d.AvailableBytes)
			if t.Logf("%s: promised %d, gained %d", step.Command, step.Bytes, gained); max(gained-step.Bytes, step.Bytes-gained) > step.Bytes/20 {
				t.Error("the gain is off by more than 5 %")
			}
			if measured(t, after).Spare != nil {
				t.Error("there is still spare room")
			}
		})
	}
}

func TestSpareAround(t *testing.T) {
	t.Parallel()
	const lvm = "; mkdir -p dm-0/dm dm-0/slaves sda/sda1/holders; echo LVM-x >dm-0/dm/uuid; echo vg-root >dm-0/dm/name; echo 200 >dm-0/size; " +
		"ln -s $PWD/sda/sda1 dm-0/slaves; ln -s $PWD/dm-0 sda/sda1/holders"
	for _, tc := range []struct {
		name, script, device string
		after, elsewhere     int64
		command              string
	}{
		{"last on the disk", "part 15 0 100; part 1 100 300", "sda/sda1", 600, 0, "TMPDIR=/dev/shm growpart /dev/sda 1 && xfs_growfs -d /"},
		{"followed by another", "part 1 0 300; part 2 300 100", "sda/sda1", 0, 600, "lsblk /dev/sda"},
		{"logical partition", "part 2 0 2; part 5 2 398", "sda/sda5", 0, 600, "lsblk /dev/sda"},
		{"logical volume", "part 1 0 900" + lvm, "dm-0", 0, 800, "lsblk /dev/sda"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			sys := t.TempDir()
			sh(t, sys, "mkdir sda; echo 1000 >sda/size; part() { p=sda/sda$1; mkdir $p; echo $1 >$p/partition; echo $2 >$p/start; echo $3 >$p/size; }; "+tc.script)
			s := spareAround(filepath.Join(sys, tc.device))
			steps := s.Steps(fsstats.Filesystem{Type: "xfs"}, "/")
			if s.AfterBytes != tc.after*sectorBytes || s.ElsewhereBytes != tc.elsewhere*sectorBytes || len(steps) != 1 || steps[0].Command != tc.command {
				t.Errorf("got %+v and %+v, want %+v", s, steps, tc)
			}
		})
	}
}

func TestDue(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name        string
		demand      Demand
		age         time.Duration
		used, owned int64
		want        bool
	}{
		{"nothing has changed", Background, time.Minute, 1000, 500, false},
		{"an owner has grown", Background, time.Minute, 1400, 900, false},
		{"something else has grown", Background, time.Minute, 1400, 500, true},
		{"the same during the pause", Background, 15 * time.Second, 1400, 500, false},
		{"asked during the pause", Quick, 15 * time.Second, 1000, 500, false},
		{"asked after a deletion", Quick, 15 * time.Second, 600, 500, true},
		{"asked about a small gap", Thorough, 15 * time.Second, 1000, 500, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			last := cached{Balance: Balance{FilesBytes: 470, MeasuredAt: time.Now().Add(-tc.age)}.With(1000, 500), took: time.Second}
			if got := last.due(Usage{UsedBytes: tc.used, OwnedBytes: tc.owned}, tc.demand); got != tc.want {
				t.Errorf("due is %v", got)
			}
		})
	}
}
