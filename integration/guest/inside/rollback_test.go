package inside

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/agent/install"
	"github.com/cleave-cri/cleave/config"
)

// stalledInstall starts an install that waits for cleave's socket, when containerd has the split snapshotter already.
// The returned function kills it or makes it fail, and returns its output.
func stalledInstall(t *testing.T) (end func(kill bool) string) {
	t.Helper()
	const folder, mark = "/run/systemd/system/cleave.socket.d", "/run/stalled"
	unit := fmt.Sprintf("[Socket]\nTimeoutSec=0\nExecStartPre=/bin/sh -c 'touch %[1]s; while test -e %[1]s; do sleep 0.2; done; false'\n", mark)
	var out strings.Builder
	cmd := exec.CommandContext(t.Context(), "cleave", "install", "--snapshotter", "split", "--yes")
	cmd.Stdout, cmd.Stderr = &out, &out
	run(t, "systemctl", "reset-failed") // systemd limits how often a unit starts
	if err := errors.Join(os.MkdirAll(folder, 0o755), os.WriteFile(folder+"/stall.conf", []byte(unit), 0o644), cmd.Start()); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the install waits", func() error { _, err := os.Stat(mark); return err })
	return func(killed bool) string {
		t.Helper()
		if killed {
			kill(t, cmd.Process.Pid)
		}
		run(t, "rm", mark, folder+"/stall.conf")
		if cmd.Wait() == nil {
			t.Fatalf("the install ended well:\n%s", &out)
		}
		return out.String()
	}
}

// TestRollback: no way of undoing an install takes the split snapshotter from a pod, and pods elsewhere prevent none.
func TestRollback(t *testing.T) {
	inGuest(t)
	if os.Getenv(plainEnv) != "1" {
		t.Skip("the node has cleave: the host's TestRollback boots one that has none")
	}
	tellAtEnd(t)
	waitForImages(t, containerdSocket)
	staticPod(t, "elsewhere")
	run(t, "cleave", "snapshotter", "init")
	before := etc(t)
	revert := func(t *testing.T) string {
		out, err := exec.CommandContext(t.Context(), "cleave", "install", "--yes", "--revert").CombinedOutput()
		return fmt.Sprintln(string(out), err)
	}
	for i, tc := range []struct {
		name, names string
		// undo follows a kill of the install; nil lets that fail instead.
		undo func(*testing.T) string
		// again completes the install before the uninstall.
		again bool
	}{
		{name: "a failure", names: "static pod default/", again: true},
		{name: "revert", names: "static pod default/", undo: revert},
		{name: "revert without containerd", names: "the container that is mounted on", undo: func(t *testing.T) string {
			run(t, "systemctl", "stop", "containerd")
			defer run(t, "systemctl", "start", "containerd", "kubelet")
			return revert(t)
		}},
		{name: "the chart goes back", names: "static pod default/", undo: func(t *testing.T) string {
			cfg, errLoad := config.Load(config.DefaultPath)
			in, err := install.New(cfg, t.Output(), install.InstallByHand)
			if err := errors.Join(errLoad, err); err != nil {
				t.Fatal(err)
			}
			return fmt.Sprint(in.TakeBack(t.Context(), errors.New("it was killed"), false))
		}},
	} {
		undo := func(t *testing.T, end func(bool) string) string {
			said := end(tc.undo != nil)
			if tc.undo != nil {
				said = tc.undo(t)
			}
			t.Log(said)
			waitForImages(t, containerdSocket)
			return said
		}
		asBefore := func(t *testing.T) {
			t.Helper()
			if d := differences(before, etc(t)); len(d) > 0 {
				t.Fatalf("these differ from before: %q", d)
			}
		}
		if !t.Run(tc.name, func(t *testing.T) {
			undo(t, stalledInstall(t))
			asBefore(t)

			end, name := stalledInstall(t), fmt.Sprint("split", i)
			p := crictlPod{container: staticPod(t, name)}
			pid := p.pid(t)
			if said := undo(t, end); !strings.Contains(said, tc.names) || strings.Contains(said, "elsewhere") {
				t.Errorf("want %q, and no pod of another snapshotter", tc.names)
			}
			run(t, "ctr", "--namespace", "k8s.io", "snapshots", "--snapshotter", "cleave", "usage", p.container)
			kubeletUses(t, containerdSocket)
			if tc.again {
				run(t, "cleave", "install", "--snapshotter", "split", "--yes")
				kubeletUses(t, cleaveSocket)
			}
			if now := p.pid(t); now != pid {
				t.Errorf("the pod's process was %d and is %d", pid, now)
			}
			run(t, "cleave", "uninstall", "--yes", "--restart-pods")
			asBefore(t)
			staticPod(t, name)
		}) {
			return
		}
	}
}
