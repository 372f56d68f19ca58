package fix

import (
	"os/exec"
	"regexp"
	"testing"

	"github.com/cleave-cri/cleave/fsstats"
)

func TestEnlargeTmpfs(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, filesystem string
		memory           int64
		inodes           bool
		want             string
	}{
		{name: "it is doubled", filesystem: "tmpfs", memory: 8 << 30, want: "mount -o remount,size=800M /run"},
		{name: "memory is scarce", filesystem: "tmpfs", memory: 200 << 20, want: "mount -o remount,size=450M /run"},
		{name: "inodes", filesystem: "tmpfs", memory: 8 << 30, inodes: true, want: "mount -o remount,nr_inodes=2000 /run"},
		{name: "memory is unknown", filesystem: "tmpfs"},
		{name: "a disk", filesystem: "ext4", memory: 8 << 30},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			f := Filesystem{Filesystem: fsstats.Filesystem{Type: tc.filesystem, CapacityBytes: 400 << 20, InodesTotal: new(uint64(1000))}, Top: "/run"}
			got := ""
			for _, step := range (Machine{AvailableMemoryBytes: tc.memory}).EnlargeTmpfs(f, tc.inodes) {
				got += step.Command
			}
			if got != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}

func TestForStore(t *testing.T) {
	t.Parallel()
	const nothing = `^$`
	inMemory := func(_ *Machine, f *Filesystem) { f.Type = "tmpfs" }
	copying := func(m *Machine, _ *Filesystem) { m.Snapshotter, m.Config.Snapshotters = "native", []string{"native"} }
	for _, tc := range []struct {
		name        string
		cause, more func(*Machine, *Filesystem)
		want        string
		hasCommand  bool
	}{
		{name: "overlayfs on a disk", want: nothing},
		{name: "in memory", cause: inMemory, want: `move it to /dev/sda1.*'2s\|root \*=\.\*\|root = "/var/lib/containerd"\|'`, hasCommand: true},
		{name: "a tmpfs without images", cause: inMemory, more: func(_ *Machine, f *Filesystem) { f.HasImages = false }, want: nothing},
		{name: "no room to stop pods", cause: inMemory, more: func(_ *Machine, f *Filesystem) { f.AvailableBytes = 0 }, want: "needs room"},
		{name: "no disk has room", cause: inMemory, more: func(m *Machine, _ *Filesystem) { m.NewRoot = nil }, want: "in memory"},
		{name: "a flag sets the root", cause: inMemory, more: func(m *Machine, _ *Filesystem) { m.Config.Root = "/other" }, want: "set the root to"},
		{name: "a read-only host in memory", cause: inMemory, more: func(m *Machine, _ *Filesystem) { m.Config = nil }, want: "set the root to"},
		{name: "copies", cause: copying, want: "native stores a full copy.*s/native/overlayfs/", hasCommand: true},
		{name: "few copies", cause: copying, more: func(_ *Machine, f *Filesystem) { f.LayerShare = 0.1 }, want: nothing},
		{name: "copies by reflink", cause: copying, more: func(_ *Machine, f *Filesystem) { f.SharesExtents = true }, want: nothing},
		{name: "copies on zfs", cause: copying, more: func(_ *Machine, f *Filesystem) { f.Type = "zfs" }, want: "from zfs to ext4"},
		{name: "copies without downloads", cause: copying, more: func(m *Machine, _ *Filesystem) { m.Config.DiscardsDownloads = true }, want: "remove its pods and images"},
		{name: "blockfile, set elsewhere", more: func(m *Machine, _ *Filesystem) { m.Snapshotter = "blockfile" }, want: "blockfile stores a full copy"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			m := Machine{
				Snapshotter: "overlayfs", Root: "/run/store", NewRoot: &NewRoot{Path: "/var/lib/containerd", Source: "/dev/sda1"},
				Config: &ContainerdConfig{Path: "/etc/containerd/config.toml", Root: "/run/store", RootLine: 2},
			}
			f := Filesystem{Filesystem: fsstats.Filesystem{Type: "ext4", AvailableBytes: 1 << 30}, HasImages: true, LayerShare: 0.8}
			for _, change := range []func(*Machine, *Filesystem){tc.cause, tc.more} {
				if change != nil {
					change(&m, &f)
				}
			}
			got, hasCommand := "", false
			for _, step := range m.ForStore(f) {
				got += step.Command + step.Text
				hasCommand = hasCommand || step.Command != ""
			}
			if !regexp.MustCompile(tc.want).MatchString(got) || hasCommand != tc.hasCommand {
				t.Errorf("got %q, want %s, with a command: %v", got, tc.want, tc.hasCommand)
			}
		})
	}
}

func TestWithoutPods(t *testing.T) {
	t.Parallel()
	const standIns = `crictl() { :; }; systemctl() { echo "$1"; test "$1" != "$refused"; }; `
	for _, tc := range []struct{ name, command, refused, want string }{
		{name: "all works", command: "echo work", want: "stop\nwork\nstart\ncode 0\n"},
		{name: "a command fails", command: "(exit 3)", want: "stop\nstart\ncode 3\n"},
		{name: "the start fails", command: "echo work", refused: "start", want: "stop\nwork\nstart\ncode 1\n"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			script := standIns + "refused=" + tc.refused + "; " + withoutPods(tc.command) + "; echo code $?"
			out, err := exec.CommandContext(t.Context(), "sh", "-c", script).CombinedOutput()
			if err != nil || string(out) != tc.want {
				t.Errorf("got %q, %v, want %q", out, err, tc.want)
			}
		})
	}
}
