package checks

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestUnitOwning(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write := writerIn(t, dir)
	write("run/crio.sock", "")
	write("run/cleave.sock", "")
	if err := os.Symlink("run", filepath.Join(dir, "var-run")); err != nil {
		t.Fatal(err)
	}
	const (
		ours    = "DIR/run/crio.sock    cleave.socket   cleave.service\n"
		theirs  = "DIR/run/crio.sock    podman.socket   podman.service\n"
		modeCRI = "DIR/run/cleave.sock  cleave.socket   cleave.service\n"
		netlink = "kobject-uevent 1     udev.socket     udev.service\n"
		unknown = "an unknown socket unit of systemd"
	)
	for _, tc := range []struct{ name, table, want string }{
		{"cleave's unit", netlink + ours, "cleave"},
		{"another program's unit", modeCRI + theirs, "podman.socket"},
		{"another unit with the same path", ours + theirs, "podman.socket"},
		{"no unit has the path", modeCRI, unknown},
		{"systemd does not answer", "", unknown},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			got := unitOwning(filepath.Join(dir, "var-run/crio.sock"), strings.ReplaceAll(tc.table, "DIR", dir))
			if got != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}

// TestWithoutSystemctl: doctor must not advise stopping cleave's own socket, nor take another one for it.
func TestWithoutSystemctl(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	write := writerIn(t, dir)
	write("crio.sock", "")
	write("cleave.sock", "")
	crio := filepath.Join(dir, "crio.sock")
	if got := unitListening(t.Context(), crio, crio); got != ownedByCleave {
		t.Errorf("in mode crio the socket belongs to %q", got)
	}
	if got := unitListening(t.Context(), crio, filepath.Join(dir, "cleave.sock")); got == ownedByCleave {
		t.Error("in mode cri CRI-O's socket is taken for cleave's")
	}
}

func TestAKubeletThatIsNotFound(t *testing.T) {
	for exit, want := range map[string]string{"0": "kubelet.service is active, but", "3": "kubelet.service is not running"} {
		dir := t.TempDir()
		t.Setenv("PATH", dir)
		if err := os.WriteFile(filepath.Join(dir, "systemctl"), []byte("#!/bin/sh\nexit "+exit), 0o755); err != nil {
			t.Fatal(err)
		}
		if got := kubeletNotFound(t.Context(), "kubelet.service"); !strings.HasPrefix(got.Reason, want) {
			t.Errorf("got %+v, want %q", got, want)
		}
	}
}
