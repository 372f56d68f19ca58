package lab

import (
	"bufio"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/cleave-cri/cleave/lab/need"
)

// A node is made, inspected, and removed, as in docs/lab.md; meanwhile a second one is refused, and
// the first one is not affected.
func TestUpAndDown(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	if out, code := l.run(t, "ls"); code != 0 || !strings.Contains(out, "no lab is running") {
		t.Errorf("ls: %d: %s", code, out)
	}
	if out, code := l.run(t, "shell", "--", "true"); code == 0 || !strings.Contains(out, "no lab is running: create one with `cleave lab up`") {
		t.Errorf("shell: %d: %s", code, out)
	}
	out, code := l.run(t, "up", "--layout", "separate", "--size", "200Mi", "--images-size", "200Mi", "--containers-size", "100Mi")
	if code != 0 {
		t.Fatalf("up: %d: %s", code, out)
	}
	if again, code := l.run(t, "up"); code == 0 || !strings.Contains(again, "a lab is up already") || !strings.Contains(again, "`cleave lab down` ends it") {
		t.Errorf("a second one: %d: %s", code, again)
	}
	out, code = l.run(t, "ls")
	for _, want := range []string{"layout separate, mode cri", "containers  100.0Mi  ext4", "containerfs"} {
		if code != 0 || !strings.Contains(out, want) || strings.Contains(out, "has ended") {
			t.Errorf("ls: %d: no %q in %s", code, want, out)
		}
	}
	out, code = l.run(t, "shell", "--", "sh", "-c", `cleave status && cleave status --all && ctr -n k8s.io images ls -q && echo "$CONTAINER_RUNTIME_ENDPOINT"`)
	for _, want := range []string{"Layout: separate", "registry.lab/app:1", "cleave.sock"} {
		if code != 0 || !strings.Contains(out, want) {
			t.Errorf("shell: %d: no %q in %s", code, want, out)
		}
	}
	if out, code = l.run(t, "shell", "--", "false"); code == 0 {
		t.Errorf("a command that fails: %s", out)
	}
	if out, code = l.run(t, "down"); code != 0 || !strings.Contains(out, "removed "+l.tmp) {
		t.Errorf("down: %d: %s", code, out)
	}
	if left := l.left(); len(left) > 0 {
		t.Errorf("left: %s", left)
	}
	if out, code = l.run(t, "down"); code != 0 || !strings.Contains(out, "no lab is running") {
		t.Errorf("down again: %d: %s", code, out)
	}
}

// A node with a real kubelet is like any other, in namespaces of its own: its kubelet takes cleave
// for CRI-O, its API server has the node, and the machine does not get a CRI-O socket.
func TestUpWithAKubelet(t *testing.T) {
	t.Parallel()
	if os.Getenv(allEnv) != "all" {
		t.Skip("integration/crio has kubelets at that time: `make lab-all` runs it")
	}
	const socket = "/var/run/crio/crio.sock"
	outside := exists(socket)
	l := newLab(t)
	l.addKubelet(t)
	if out, code := l.run(t, "up", "--kubelet", "--mode", "crio", "--layout", "split", "--size", "600Mi", "--images-size", "400Mi"); code != 0 {
		t.Fatalf("up: %d: %s", code, out)
	}
	out, code := l.run(t, "ls")
	for _, want := range []string{"layout split, mode crio, a real kubelet", "containerfs"} {
		if code != 0 || !strings.Contains(out, want) || strings.Contains(out, "has ended") {
			t.Errorf("ls: %d: no %q in %s", code, want, out)
		}
	}
	own, err := os.Readlink("/proc/self/ns/mnt")
	if err != nil {
		t.Fatal(err)
	}
	out, code = l.run(t, "shell", "--", "sh", "-ec", `readlink /proc/self/ns/mnt; test -S `+socket+`; cleave allocatable --control "$CLEAVE_CONTROL"; cleave status --all --control "$CLEAVE_CONTROL"`)
	for _, want := range []string{"Layout: split", "node publishes "} {
		if code != 0 || !strings.Contains(out, want) || strings.Contains(out, own) {
			t.Errorf("shell: %d: no %q, or the machine's own namespace %s, in %s", code, want, own, out)
		}
	}
	if exists(socket) != outside {
		t.Errorf("%s came up on the machine itself", socket)
	}
	if out, code = l.run(t, "down"); code != 0 || !strings.Contains(out, "removed "+l.tmp) {
		t.Errorf("down: %d: %s", code, out)
	}
	if left := l.left(); len(left) > 0 {
		t.Errorf("left: %s", left)
	}
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// However a run is interrupted, nothing is left of it.
func TestABrokenRunLeavesNothing(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, at string
		signal   syscall.Signal
		code     int
	}{
		{"Ctrl-C while disks are made", "create 2 filesystems", syscall.SIGINT, 1},
		{"killed while images are pulled", "pull 2 images", syscall.SIGKILL, -1},
		{"Ctrl-C while it is played", "cleave decides", syscall.SIGINT, 1},
		{"killed while it is played", "cleave decides", syscall.SIGKILL, -1},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			if tc.at == "cleave decides" {
				need.Long(t)
			}
			l := newLab(t)
			cmd := l.command(t.Context(), "run", filepath.Join(folder, "greedy-split.yaml"))
			said, err := cmd.StdoutPipe()
			if err != nil {
				t.Fatal(err)
			}
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			lines := bufio.NewScanner(said)
			for lines.Scan() && !strings.Contains(lines.Text(), tc.at) {
			}
			if err := cmd.Process.Signal(tc.signal); err != nil {
				t.Fatal(err)
			}
			for lines.Scan() {
			}
			_ = cmd.Wait() //nolint:errcheck // its exit code is checked
			if code := cmd.ProcessState.ExitCode(); code != tc.code {
				t.Errorf("exit code %d, want %d", code, tc.code)
			}
			l.waitNothingLeft(t)
		})
	}
}

// Invalid input is rejected with a line that says what to do, and nothing is left.
func TestBadInput(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	write := func(name, text string) string {
		path := filepath.Join(t.TempDir(), name)
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil { // another user reads it
			t.Fatal(err)
		}
		return path
	}
	const good = "version: 1\ntitle: t\nlasts: 1s\nfilesystems: {disk: {size: 100Mi}}\n"
	plain := write("good.yaml", good)
	bare := t.TempDir() // a PATH without containerd
	for _, tool := range []string{"mount", "umount", "runc", "mkfs.ext4"} {
		path, err := exec.LookPath(tool)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.Symlink(path, filepath.Join(bare, tool)); err != nil {
			t.Fatal(err)
		}
	}
	full := t.TempDir() // a mount that finds no loop device
	need.Program(t, filepath.Join(full, "mount"), []byte("#!/bin/sh\necho 'mount: failed to setup loop device for image.' >&2\nexit 32\n"))
	for _, tc := range []struct {
		name, path   string
		args         []string
		want         string
		unprivileged bool
	}{
		{"no such file", "", []string{"run", "none.yaml"}, `read scenario "none.yaml": there is no such file or example`, false},
		{"an unknown key", "", []string{"run", write("key.yaml", good+"pods: {web: {conainers: {}}}\n")}, `key.yaml:5:14: pods.web.conainers: unknown key; did you mean "containers"?`, false},
		{"a disk that is too small", "", []string{"run", write("small.yaml", strings.Replace(good, "100Mi", "1Mi", 1))}, "filesystems.disk: 1Mi is too small for ext4, which needs at least 32Mi", false},
		{"a disk that is too small for xfs", "", []string{"run", "--fs", "xfs", plain}, "filesystems.disk: 100Mi is too small for xfs, which needs at least 300Mi", false},
		{"a disk that is too large", "", []string{"run", write("large.yaml", strings.Replace(good, "100Mi", "1Pi", 1))}, "the disks may grow to", false},
		{"what only the simulator can do", "", []string{"run", write("sim.yaml", good+"faults: [{kind: stale stats}]\n")}, `faults[0]: "stale stats" is for the simulator`, false},
		{"a layout that is none", "", []string{"up", "--layout", "triple"}, `--layout "triple": choose single, dedicated, split or separate`, false},
		{"a size that is none", "", []string{"up", "--size", "much"}, `--size "much": "much" must be a number of bytes`, false},
		{"a filesystem that is none", "", []string{"up", "--fs", "fat"}, `--fs "fat": choose ext4, xfs or btrfs`, false},
		{"mode crio with a fake kubelet", "", []string{"up", "--mode", "crio"}, "--mode crio needs a real kubelet: add --kubelet", false},
		{"mode crio on three disks", "", []string{"up", "--kubelet", "--mode", "crio", "--layout", "separate"}, "does not support three disks: choose cri, or another layout", false},
		{"the decisions of a fake kubelet", "", []string{"run", "--profile", "kubelet", plain}, "the fake kubelet evicts no pod: add --kubelet", false},
		{"what a real kubelet does not do", "", []string{"run", "--kubelet", folder + "/dead-containers.yaml"}, "pods.crashing.app: restartsAfter: a real kubelet waits", false},
		{"no kubelet", bare, []string{"up", "--kubelet"}, "there is no kubelet in PATH: name the folder that has it with --bin-dir", false},
		{"no containerd", bare, []string{"up"}, "there is no containerd in PATH: install it, or name it with --containerd", false},
		{"another containerd that is not there", "", []string{"up", "--containerd", "/none/containerd"}, "--containerd /none/containerd: there is no such program", false},
		{"a program that needs libraries", "", []string{"up", "--cleave", "/bin/sh"}, "is not static, and containers of the lab run it", false},
		{"no loop device", full + ":" + l.path, []string{"run", plain}, "no loop device is free", false},
		{"an unprivileged user", "", []string{"run", plain}, "run it as root", true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			cmd := l.command(t.Context(), tc.args...)
			if tc.path != "" {
				cmd.Env = append(cmd.Env, "PATH="+tc.path)
			}
			if tc.unprivileged {
				cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
				// A copy: the program may be in the checkout, whose folders must keep their permissions.
				cmd.Path = filepath.Join(t.TempDir(), "cleave")
				need.Program(t, cmd.Path, must(os.ReadFile(l.cleave))(t))
				open(t, cmd.Path, plain)
			}
			out, err := cmd.CombinedOutput()
			if code := cmd.ProcessState.ExitCode(); err == nil || code != 1 || !strings.Contains(string(out), tc.want) {
				t.Errorf("exit code %d, want 1 and %q:\n%s", code, tc.want, out)
			}
			if left := l.left(); len(left) > 0 {
				t.Errorf("left: %s", left)
			}
		})
	}
}

// open makes temporary files accessible to all users.
func open(t *testing.T, files ...string) {
	t.Helper()
	for _, f := range files {
		for dir := filepath.Dir(f); dir != "/" && dir != "/tmp"; dir = filepath.Dir(dir) {
			if err := os.Chmod(dir, 0o755); err != nil {
				t.Fatal(err)
			}
		}
	}
}
