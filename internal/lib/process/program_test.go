package process

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestIdentify(t *testing.T) {
	t.Parallel()
	const k3s = "/var/lib/rancher/k3s/data/0a1b/bin/k3s"
	for _, tc := range []struct {
		name string
		// exe is empty if it can't be read. The arguments are separated by commas.
		exe, comm, argv string
		is, isNot       string
		// args are the program's own, if they are not argv.
		args string
	}{
		{name: "systemd as a kernel starts it", exe: "/usr/lib/systemd/systemd", comm: "systemd", argv: "/sbin/init,splash", is: "systemd", isNot: "init"},
		{name: "the same without root", comm: "systemd", argv: "/sbin/init", is: "systemd", isNot: "init"},
		{name: "another init", exe: "/bin/busybox", comm: "init", argv: "/sbin/init", is: "init", isNot: "systemd"},
		{name: "only argv[0] has the name", exe: "/usr/bin/sleep", comm: "sleep", argv: "kubelet,100", is: "sleep", isNot: "kubelet"},
		{name: "replaced by an upgrade", exe: "/usr/bin/kubelet (deleted)", comm: "x", argv: "x", is: "kubelet"},
		{name: "moved away by an upgrade", exe: "/usr/bin/before", comm: "kubelet", argv: "/usr/bin/kubelet", is: "kubelet"},
		{name: "through a symlink", exe: "/opt/hyperkube", comm: "kubelet", argv: "/usr/bin/kubelet", is: "kubelet"},
		{name: "with its version", exe: "/opt/kubelet-v1.37.2", comm: "kubelet-v1.37.2", argv: "/opt/kubelet-v1.37.2", is: "kubelet"},
		{name: "with its platform", exe: "/opt/cleave_linux_arm64", comm: "cleave_linux_ar", argv: "./cleave_linux_arm64", is: "cleave"},
		{name: "another program with the same beginning", exe: "/bin/kubelet-exporter", comm: "kubelet-exporte", argv: "kubelet-exporter", is: "kubelet-exporter", isNot: "kubelet"},
		{name: "a wrapper script", exe: "/usr/bin/bash", comm: "kubelet", argv: "/bin/bash,/usr/bin/kubelet", is: "bash", isNot: "kubelet"},
		{name: "behind a wrapper script", exe: "/usr/bin/kubelet.real", comm: "kubelet.real", argv: "kubelet", is: "kubelet"},
		{name: "behind a wrapper that hides it", exe: "/store/bin/.kubelet-wrapped", comm: ".kubelet-wrappe", argv: "/store/bin/kubelet,-v=2", is: "kubelet"},
		{name: "behind a wrapper that chooses a version", exe: "/bin/kubelet1.37", comm: "kubelet1.37", argv: "kubelet", is: "kubelet"},
		{name: "a name that only contains it", exe: "/bin/mykubelets", comm: "mykubelets", argv: "kubelet", is: "mykubelets", isNot: "kubelet"},
		{name: "a long name without root", comm: "containerd-shim", argv: "/bin/containerd-shim-runc-v2,-id,a", is: "containerd-shim-runc-v2", isNot: "containerd"},
		{name: "k3s with its title", exe: k3s, comm: "k3s-server", argv: "/usr/local/bin/k3s server", is: "k3s", isNot: "containerd"},
		{name: "the containerd inside k3s", exe: k3s, comm: "containerd", argv: "containerd ", is: "containerd", isNot: "k3s"},
		{name: "a loader", exe: "/lib/ld-linux-x86-64.so.2", comm: "ld-linux-x86-64", argv: "/lib/ld.so,--library-path,/opt/lib,--inhibit-cache,/opt/kubelet,-v=2", is: "kubelet", args: "/opt/kubelet,-v=2"},
		{name: "an emulator", exe: "/usr/bin/qemu-aarch64-static", comm: "crio", argv: "/usr/bin/qemu-aarch64-static,/usr/bin/crio,-l,info", is: "crio", args: "/usr/bin/crio,-l,info"},
		{name: "an emulator that is given argv[0]", exe: "/usr/bin/qemu-x86_64", comm: "crio", argv: "/usr/libexec/x86_64-binfmt-P,/usr/bin/crio,crio,-l", is: "crio", args: "crio,-l"},
		{name: "another program of qemu", exe: "/usr/bin/qemu-nbd", comm: "qemu-nbd", argv: "qemu-nbd,kubelet", is: "qemu-nbd", isNot: "kubelet"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			proc := t.TempDir()
			folder := filepath.Join(proc, "7")
			must(t, os.Mkdir(folder, 0o700))
			must(t, os.WriteFile(folder+"/comm", []byte(tc.comm+"\n"), 0o600))
			must(t, os.WriteFile(folder+"/cmdline", []byte(strings.ReplaceAll(tc.argv, ",", "\x00")+"\x00"), 0o600))
			if tc.exe != "" {
				must(t, os.Symlink(tc.exe, folder+"/exe"))
			}
			got := ProgramIn(proc, 7)
			if !got.Is(tc.is) || got.Is(tc.isNot) {
				t.Errorf("got %+v, want %q and not %q", got, tc.is, tc.isNot)
			}
			want := tc.argv
			if tc.args != "" {
				want = tc.args
			}
			if diff := cmp.Diff(strings.Split(want, ","), got.Args); diff != "" {
				t.Errorf("arguments -want +got:\n%s", diff)
			}
		})
	}
}

func TestUnknownProgram(t *testing.T) {
	t.Parallel()
	for name, p := range map[string]Program{
		"no such process":            ProgramOf(0),
		"a loader without a program": loaded([]string{"--library-path", "/opt/kubelet"}),
	} {
		if p.Name != "" || p.Is("") || p.IsCleave() {
			t.Errorf("%s: got %+v", name, p)
		}
	}
}

// A real process keeps its name when it has another argv[0] and its file is deleted.
func TestRealProgram(t *testing.T) {
	shell, err := os.ReadFile("/bin/sh")
	must(t, err)
	file := filepath.Join(t.TempDir(), "systemd")
	must(t, os.WriteFile(file, shell, 0o700))
	cmd := exec.CommandContext(t.Context(), file, "-c", "echo; read line; exit 0")
	cmd.Args[0] = "/sbin/sh"
	stop, err := cmd.StdinPipe()
	must(t, err)
	ready, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	_, err = ready.Read(make([]byte, 1))
	must(t, err)
	must(t, os.Remove(file))
	if got := ProgramOf(cmd.Process.Pid); got.Name != "systemd" || got.Is("sh") || got.IsCleave() {
		t.Errorf("got %+v, want systemd", got)
	}
	must(t, stop.Close())
	must(t, cmd.Wait())
}
