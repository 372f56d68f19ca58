package systemd_test

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/systemd"
)

var usual = systemd.Setting{Listen: "/run/cleave/cleave.sock"}

var settings = map[string]systemd.Setting{
	"usual":                 usual,
	"crio":                  {Listen: "/run/crio/crio.sock", HostMounts: true},
	"in containerd's place": {Listen: "/run/containerd/containerd.sock", FolderMode: "0711"},
	"in the place of a child": {
		Listen: "/run/cleave/cleave.sock", Place: "/run/k3s/containerd/containerd.sock", Behind: "/run/k3s/containerd/behind-cleave.sock",
	},
	"in the place of one on a disk": {
		Listen: "/var/snap/microk8s/common/run/cleave.sock", Place: "/var/snap/microk8s/common/run/containerd.sock",
		Behind: "/var/snap/microk8s/common/run/behind-cleave.sock",
	},
	"split and crio": {
		Listen: "/run/crio/crio.sock", HostMounts: true, Roots: []string{"/mnt/images", "/mnt/containers"},
		SnapshotterSockets: []string{"/run/cleave/snapshotter.sock", "/run/cleave/snapshotter-status.sock"},
	},
	"options": {Listen: usual.Listen, KubeletDir: "/var/lib/kubelet", HostFolders: []string{"/var/tmp/cores"}, MemoryLimitBytes: 1 << 30},
	"other sockets": {
		Listen: "/run/other/cleave.sock", Roots: []string{"/mnt/images", "/mnt/containers"},
		SnapshotterSockets: []string{"/run/other/snapshotter.sock", "/run/other/status.sock"},
	},
}

// write writes units and drop-ins to a folder, for an existing program.
func write(t *testing.T, s systemd.Setting) (dir string) {
	t.Helper()
	dir = t.TempDir()
	program := filepath.Join(dir, "cleave")
	if err := os.WriteFile(program, nil, 0o755); err != nil {
		t.Fatal(err)
	}
	units, err := systemd.Units(program)
	if err != nil {
		t.Fatal(err)
	}
	dropIns, err := systemd.DropIns(s)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range append(units, dropIns...) {
		path := filepath.Join(dir, f.Name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, f.Content, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// TestVerify lets systemd itself check each unit, with every kind of drop-in.
func TestVerify(t *testing.T) {
	t.Parallel()
	need.Tools(t, "systemd-analyze")
	for name, s := range settings {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := write(t, s)
			for _, unit := range []string{systemd.Service, systemd.Socket, systemd.Passthrough, systemd.SnapshotterService, systemd.SnapshotterSocket} {
				cmd := exec.CommandContext(t.Context(), "systemd-analyze", "verify", "--man=no", "--recursive-errors=no", filepath.Join(dir, unit))
				cmd.Env = append(os.Environ(), "SYSTEMD_UNIT_PATH="+dir+":")
				out, err := cmd.CombinedOutput()
				if err != nil || len(out) > 0 {
					t.Errorf("%s: %v\n%s", unit, err, out)
				}
			}
		})
	}
}

// TestVerifyIsNotBlind: systemd-analyze does detect a mistake, which the other test relies on.
func TestVerifyIsNotBlind(t *testing.T) {
	t.Parallel()
	need.Tools(t, "systemd-analyze")
	dir := write(t, usual)
	dropIn := filepath.Join(dir, systemd.Service+".d", "50-cleave-install.conf")
	if err := os.MkdirAll(filepath.Dir(dropIn), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(dropIn, []byte("[Service]\nSystemCallFilter=@nonsense\nNoSuchKey=1\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "systemd-analyze", "verify", "--man=no", filepath.Join(dir, systemd.Service))
	cmd.Env = append(os.Environ(), "SYSTEMD_UNIT_PATH="+dir+":")
	if out, _ := cmd.CombinedOutput(); !strings.Contains(string(out), "NoSuchKey") { //nolint:errcheck // only its output matters
		t.Errorf("an unknown key was not noticed:\n%s", out)
	}
}

// TestExposure checks that the service keeps the promises of docs/install.md.
func TestExposure(t *testing.T) {
	t.Parallel()
	need.Tools(t, "systemd-analyze")
	dir := write(t, usual)
	for unit, most := range map[string]string{systemd.Service: "35", systemd.Passthrough: "20", systemd.SnapshotterService: "50"} {
		cmd := exec.CommandContext(t.Context(), "systemd-analyze", "security", "--offline=true", "--no-pager", "--threshold="+most, filepath.Join(dir, unit))
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%s is exposed by more than %s tenths: %v\n%s", unit, most, err, out)
		}
	}
}

// TestHostMounts: in mode crio, and for the snapshotter at all times, nothing may give the service
// a mount namespace of its own, where the kubelet would not see its mounts.
func TestHostMounts(t *testing.T) {
	t.Parallel()
	need.Tools(t, "systemd-analyze")
	dir := write(t, settings["split and crio"])
	for _, unit := range []string{systemd.Service, systemd.SnapshotterService} {
		cmd := exec.CommandContext(t.Context(), "systemd-analyze", "security", "--offline=true", "--json=short", filepath.Join(dir, unit))
		cmd.Env = append(os.Environ(), "SYSTEMD_UNIT_PATH="+dir+":")
		out, err := cmd.Output()
		if err != nil {
			t.Fatal(err)
		}
		var found []struct {
			Field string `json:"json_field"`
			Set   *bool  `json:"set"`
		}
		if err := json.Unmarshal(out, &found); err != nil {
			t.Fatal(err)
		}
		checked := 0
		for _, f := range found {
			switch f.Field {
			case "ProtectSystem", "ProtectHome", "PrivateTmp", "PrivateDevices", "PrivateMounts", "ProtectKernelTunables", "ProtectKernelModules",
				"ProtectKernelLogs", "ProtectControlGroups", "ProtectProc", "ProcSubset", "RootDirectoryOrRootImage":
				checked++
				if f.Set == nil || *f.Set {
					t.Errorf("%s: %s gives it a mount namespace of its own", unit, f.Field)
				}
			}
		}
		if checked < 10 {
			t.Errorf("%s: only %d of the settings were found in systemd's answer:\n%s", unit, checked, out)
		}
	}
}

// TestOpenat2Works: systemd's filter for RestrictSUIDSGID can't inspect openat2's arguments, and
// blocks the call altogether.
func TestOpenat2Works(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"cleave.service", "cleave-snapshotter.service"} {
		text, err := os.ReadFile("units/" + name)
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(string(text), "\nRestrictSUIDSGID=yes") {
			t.Errorf("%s: openat2(2) fails with it", name)
		}
	}
}

// TestPathsWithSpecialCharacters are rejected.
func TestPathsWithSpecialCharacters(t *testing.T) {
	t.Parallel()
	for _, path := range []string{"", "cleave", "/opt/my programs/cleave", "/opt/%n", "/opt/$HOME", "/opt/a\nUser=x", `/opt/"a`} {
		if _, err := systemd.Units(path); err == nil {
			t.Errorf("units for the program %q were written", path)
		}
		if _, err := systemd.DropIns(systemd.Setting{Listen: path}); err == nil {
			t.Errorf("a drop-in for the socket %q was written", path)
		}
		if _, err := systemd.PassthroughFlags("/run/cleave/cleave.sock", path); err == nil && path != "cleave" {
			t.Errorf("flags for the runtime %q were written", path)
		}
	}
	for _, f := range must(systemd.Units("/usr/local/bin/cleave")) {
		if strings.Contains(string(f.Content), systemd.Executable+" ") {
			t.Errorf("%s still names %s", f.Name, systemd.Executable)
		}
	}
}

func must(files []systemd.File, err error) []systemd.File {
	if err != nil {
		panic(err)
	}
	return files
}

// TestEachServiceHasAMemoryMax: no service may use up a node's memory, whatever goes wrong in it.
func TestEachServiceHasAMemoryMax(t *testing.T) {
	t.Parallel()
	units, err := systemd.Units(systemd.Executable)
	if err != nil {
		t.Fatal(err)
	}
	services := 0
	for _, u := range units {
		if strings.HasSuffix(u.Name, ".service") {
			services++
			if !strings.Contains(string(u.Content), "\nMemoryMax=") {
				t.Errorf("%s has none", u.Name)
			}
		}
	}
	if services != 3 {
		t.Errorf("%d services, want 3", services)
	}
}

// TestPodLogs: the service may write to the folder of pods' logs, even if the kubelet creates that
// after the service has started: systemd ignores a path that is missing at the start.
func TestPodLogs(t *testing.T) {
	t.Parallel()
	text := ""
	for _, f := range must(systemd.Units(systemd.Executable)) {
		if f.Name == systemd.Service {
			text = string(f.Content)
		}
	}
	if !strings.Contains(text, "\nReadWritePaths=-/var/log\n") {
		t.Error("the unit does not name a folder that every node has")
	}
	for logs, want := range map[string]string{
		"": "", "/var/log/pods": "", "/var/log/elsewhere/pods": "", "/var/logs/pods": "/var/logs", "/data/kubelet/pods": "/data/kubelet", "/podlogs": "/podlogs",
	} {
		got := ""
		for _, f := range must(systemd.DropIns(systemd.Setting{Listen: "/run/cleave/cleave.sock", PodLogs: logs})) {
			_, line, _ := strings.Cut(string(f.Content), "ReadWritePaths=-")
			got, _, _ = strings.Cut(line, "\n")
		}
		if got != want {
			t.Errorf("logs in %q: %q, want %q", logs, got, want)
		}
	}
	both := must(systemd.DropIns(systemd.Setting{Listen: "/run/x/c.sock", PodLogs: "/data/pods/logs"}))
	if !strings.Contains(string(both[0].Content), "ReadWritePaths=-/run/x -/data/pods\n") {
		t.Errorf("%s", both[0].Content)
	}
}

// TestOptions: however cleave is installed, its unit allows what the options need, and no more.
func TestOptions(t *testing.T) {
	t.Parallel()
	const capabilities = "CapabilityBoundingSet=CAP_DAC_OVERRIDE CAP_LEASE\n"
	both := []string{"/var/crash", "/var/log/journal"}
	for name, tc := range map[string]struct {
		setting systemd.Setting
		want    string
	}{
		"below /var/log": {systemd.Setting{HostFolders: []string{"/var/log"}}, capabilities},
		"elsewhere":      {systemd.Setting{HostFolders: both}, "ReadWritePaths=-/var/crash\n" + capabilities},
		"in place":       {systemd.Setting{HostFolders: both, Place: "/run/k3s/c.sock", Behind: "/run/k3s/d.sock"}, "ReadWritePaths=-/var/crash\n" + capabilities},
		"mode crio":      {systemd.Setting{HostFolders: both, KubeletDir: "/k", HostMounts: true}, capabilities},
		"below /var/tmp": {systemd.Setting{HostFolders: []string{"/var/tmp/c"}}, "PrivateTmp=no\nReadWritePaths=-/var/tmp/c\n" + capabilities},
		"beside it":      {systemd.Setting{HostFolders: []string{"/var/tmp2"}}, "ReadWritePaths=-/var/tmp2\n" + capabilities},
		"leftovers":      {systemd.Setting{KubeletDir: "/k"}, "ExecStartPre=-+/bin/sh -c 'umask 022 && mkdir -p -m 0750 /k'\nReadWritePaths=-/k\n"},
		"more memory":    {systemd.Setting{MemoryLimitBytes: 228 << 20}, "MemoryMax=2748M\n"},
		"the defaults":   {systemd.Setting{MemoryLimitBytes: 128 << 20}, ""},
	} {
		tc.setting.Listen = "/run/cleave/cleave.sock"
		var got string
		for _, f := range must(systemd.DropIns(tc.setting)) {
			if f.Name == systemd.Service+".d/"+systemd.OptionsDropIn {
				_, got, _ = strings.Cut(string(f.Content), "[Service]\n")
			}
		}
		if got != tc.want {
			t.Errorf("%s: the service gets\n%s\nwant\n%s", name, got, tc.want)
		}
	}
	if _, err := systemd.DropIns(systemd.Setting{Listen: "/run/cleave/cleave.sock", HostFolders: []string{"/data/old logs"}}); err == nil {
		t.Error("systemd would take a folder with a blank for two")
	}
}
