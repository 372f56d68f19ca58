package nspawn_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/lab/busybox"
	"github.com/cleave-cri/cleave/lab/cgroup"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/nspawn"
	"github.com/cleave-cri/cleave/lab/rootfs"
)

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

func setUp(t *testing.T) (context.Context, *cleanup.Run, nspawn.System) {
	t.Helper()
	if os.Getenv("CLEAVE_TEST_NSPAWN") != "1" {
		t.Skip("boots machines: set CLEAVE_TEST_NSPAWN=1, as make test-cluster does")
	}
	need.Loop(t)
	need.Tools(t, "systemd-nspawn", "mmdebstrap", "ip")
	run := need.Lab(t)
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Minute)
	t.Cleanup(cancel)
	system, err := nspawn.Root(ctx, run, t.Output())
	must(t, err)
	return ctx, run, system
}

func TestMachine(t *testing.T) {
	t.Parallel()
	ctx, run, system := setUp(t)
	shared := t.TempDir()
	foreign, err := disk.Make(ctx, run.Dir(), disk.Spec{Name: "foreign", SizeBytes: 16 << 20})
	must(t, err)
	m, err := nspawn.Boot(ctx, run, nspawn.Options{
		System: system, Name: "one", RootBytes: 1 << 30,
		Disks:  map[string]disk.Spec{"/mnt/second": {SizeBytes: 64 << 20}},
		Binds:  []nspawn.Bind{{Host: shared, Machine: "/shared", Writable: true}, {Host: shared, Machine: "/shown"}},
		Enable: []string{"count.service"},
		Files: rootfs.Files{"/etc/systemd/system/count.service": {
			Content: "[Service]\nType=oneshot\nExecStart=sh -c 'echo booted | tee -a /mnt/second/boots'\n[Install]\nWantedBy=multi-user.target\n",
		}},
	})
	must(t, err)
	must(t, m.Reboot(ctx))
	for _, tc := range []struct{ name, script, want string }{
		{"no unit has failed", "systemctl --failed --no-legend; hostname", "one"},
		{"both boots ran the unit", "cat /mnt/second/boots", "booted\nbooted"},
		{"the disks are two", "stat -c %d / /mnt/second | uniq | wc -l", "2"},
		{"a bind is writable only if it says so", "echo a >/shared/f; ! echo b >/shown/f; cat /shown/f", "a"},
		{"the only interface is the loopback", "ip -o link show up | cut -d' ' -f2; ip route", "lo:"},
		{"the host's sysctls are read-only", "findmnt -no OPTIONS -T /proc/sys/vm/swappiness | tail -1 | cut -d, -f1", "ro"},
		{"those of its network are its own", "sysctl -w net.ipv4.ip_default_ttl=33", "net.ipv4.ip_default_ttl = 33"},
		{"those of a kubelet are plain files", "stat -f -c %T /proc/sys/kernel/panic; sysctl -n kernel.panic", "tmpfs\n10"},
	} {
		out, err := m.Shell(ctx, tc.script)
		if diff := cmp.Diff(tc.want, strings.TrimSpace(out)); diff != "" || err != nil {
			t.Errorf("%s: %v (-want +got):\n%s", tc.name, err, diff)
		}
	}
	if journal, err := m.Journal(ctx, "count"); err != nil || !strings.Contains(journal, "booted") {
		t.Errorf("the journal lacks the unit's output: %v\n%s", err, journal)
	}
	exit := new(exec.ExitError)
	if _, err := m.Shell(ctx, "exit 7"); !errors.As(err, &exit) || exit.ExitCode() != 7 {
		t.Errorf("got %v, want exit code 7", err)
	}
	if err := foreign.Close(ctx); err != nil {
		t.Errorf("the machine holds a disk that is not its own: %v", err)
	}
	must(t, m.Close(ctx))
	if _, err := m.Run(ctx, "true"); !errors.Is(err, nspawn.ErrOff) {
		t.Errorf("after Close: got %v, want %v", err, nspawn.ErrOff)
	}
}

func TestResetRevivesDisksThatHaveShutDown(t *testing.T) {
	t.Parallel()
	need.Tools(t, "mkfs.xfs", "xfs_io", "e2fsck")
	ctx, run, system := setUp(t)
	static, err := busybox.Find()
	must(t, err)
	m, err := nspawn.Boot(ctx, run, nspawn.Options{
		System: system, Name: "dead",
		Disks: map[string]disk.Spec{"/mnt/second": {SizeBytes: 300 << 20, FS: disk.XFS}},
		Binds: []nspawn.Bind{{Host: static, Machine: "/usr/local/bin/busybox"}},
	})
	must(t, err)
	_, err = m.Shell(ctx, "echo kept | tee /file /mnt/second/file; sync -f / /mnt/second")
	must(t, err)
	for _, path := range []string{"/", "/mnt/second"} {
		must(t, exec.CommandContext(ctx, "xfs_io", "-x", "-c", "shutdown", m.Disk(path).Path()).Run())
	}
	if _, err := m.Run(ctx, "cat", "/file"); err == nil {
		t.Error("the root disk is alive")
	}
	if out, err := m.BoundCommand(ctx, "/usr/local/bin/busybox", "hostname").CombinedOutput(); string(out) != "dead\n" {
		t.Errorf("a bound program on a dead root disk: %v: %s", err, out)
	}
	must(t, m.Reset(ctx))
	if out, err := m.Shell(ctx, "touch /new /mnt/second/new; cat /file /mnt/second/file"); out != "kept\nkept\n" {
		t.Errorf("after the reset: %v: %s", err, out)
	}
}

func TestEndOfTheRunRemovesMachinesOfANetwork(t *testing.T) {
	t.Parallel()
	ctx, run, system := setUp(t)
	network, err := nspawn.NewNetwork(ctx, run)
	must(t, err)
	server, err := nspawn.Boot(ctx, run, nspawn.Options{System: system, Name: "server", Network: network})
	must(t, err)
	client, err := nspawn.Boot(ctx, run, nspawn.Options{System: system, Name: "client", Network: network})
	must(t, err)
	_, err = server.Run(ctx, "systemd-run", "--socket-property=ListenStream=7000", "--unit=listener", "sleep", "infinity")
	must(t, err)
	_, err = client.Shell(ctx, ": </dev/tcp/"+server.Address+"/7000")
	must(t, err)
	conn, err := network.DialContext(ctx, "tcp", net.JoinHostPort(server.Address, "7000"))
	must(t, err)
	must(t, conn.Close())

	pid, err := server.PID()
	must(t, err)
	must(t, run.Close(ctx))
	if _, err := os.Stat(run.Dir()); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the run's folder is left: %v", err)
	}
	if _, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", pid)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the machine's systemd is left: %v", err)
	}
	hierarchies, err := cgroup.Hierarchies()
	must(t, err)
	for _, h := range hierarchies {
		own, err := h.Own()
		must(t, err)
		for _, parent := range []string{h.Mountpoint, own} {
			if _, err := os.Stat(filepath.Join(parent, run.Cgroup())); !errors.Is(err, os.ErrNotExist) {
				t.Errorf("a cgroup is left in %s: %v", parent, err)
			}
		}
	}
}
