package inside

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/install"
)

// stalledInstall starts an install that waits for cleave's start to end, when containerd has the split snapshotter already.
// The returned function kills it or makes it fail, and returns its output.
func stalledInstall(t *testing.T, flags ...string) (end func(kill bool) string) {
	t.Helper()
	const folder, mark = "/run/systemd/system/cleave.service.d", "/run/stalled"
	unit := fmt.Sprintf("[Service]\nTimeoutStartSec=0\nExecStartPost=/bin/sh -c 'while test -e %[1]s; do sleep 0.2; result=false; done; $$result'\n", mark)
	var out strings.Builder
	cmd := exec.CommandContext(t.Context(), "cleave", append([]string{"install", "--snapshotter", "split", "--yes"}, flags...)...)
	cmd.Stdout, cmd.Stderr = &out, &out
	run(t, "systemctl", "reset-failed") // systemd limits how often a unit starts
	if err := errors.Join(os.MkdirAll(folder, 0o755), os.WriteFile(folder+"/stall.conf", []byte(unit), 0o644), os.WriteFile(mark, nil, 0o644), cmd.Start()); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the install waits", func() error {
		if exec.CommandContext(t.Context(), "sh", "-c", "systemctl status cleave | grep -q '[0-9] sleep 0.2'").Run() != nil {
			return fmt.Errorf("cleave is in the state %s", property(t, "cleave", "SubState"))
		}
		return nil
	})
	return func(killed bool) string {
		t.Helper()
		if killed {
			kill(t, cmd.Process.Pid)
		}
		run(t, "rm", mark)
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
	// goBack is the chart's rollback.
	goBack := func(may func(install.Pod) bool) func(*testing.T) string {
		return func(t *testing.T) string {
			cfg, errLoad := config.Load(config.DefaultPath)
			in, err := install.New(cfg, t.Output(), install.InstallByHand)
			if err := errors.Join(errLoad, err); err != nil {
				t.Fatal(err)
			}
			restarts := &install.Restarts{May: may}
			in.Allow(restarts)
			return fmt.Sprint(errors.Join(in.TakeBack(t.Context(), errors.New("it was killed")), restarts.StartKubelet(t.Context())))
		}
	}
	const named = "static pod default/"
	redirect := []string{"--redirect"}
	for i, tc := range []struct {
		name, names string
		flags       []string
		// undo follows a kill of the install; nil lets that fail instead.
		undo func(*testing.T) string
		// resumed is the kubelet's endpoint after --resume; empty leaves the install unfinished.
		resumed string
		// remove ends the case; nil is an uninstall.
		remove func(*testing.T) string
	}{
		{name: "a failure", names: named, resumed: cleaveSocket},
		{name: "revert", names: named, undo: revert},
		{name: "revert without containerd", names: "the container that is mounted on", undo: func(t *testing.T) string {
			run(t, "systemctl", "stop", "containerd")
			defer run(t, "systemctl", "start", "containerd", "kubelet")
			return revert(t)
		}},
		{name: "the chart goes back", names: named, undo: goBack(func(install.Pod) bool { return false }), remove: goBack(func(install.Pod) bool { return true })},
		{name: "the chart can't remove an approved pod", names: named, undo: func(t *testing.T) string {
			run(t, "sh", "-ec", `d=/run/systemd/system/kubelet.service.d; mkdir -p $d; printf '[Unit]\nRefuseManualStop=yes\n' >$d/stay.conf; systemctl daemon-reload`)
			defer run(t, "sh", "-ec", "rm /run/systemd/system/kubelet.service.d/stay.conf; systemctl daemon-reload")
			return goBack(func(install.Pod) bool { return true })(t)
		}},
		{name: "a failure with redirect", names: named, flags: redirect, resumed: containerdSocket},
		{name: "revert with redirect", names: named, flags: redirect, undo: revert},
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
			undo(t, stalledInstall(t, tc.flags...))
			asBefore(t)

			end, name := stalledInstall(t, tc.flags...), fmt.Sprint("split", i)
			p := crictlPod{container: staticPod(t, name)}
			pid := p.pid(t)
			if said := undo(t, end); !strings.Contains(said, tc.names) || strings.Contains(said, "elsewhere") {
				t.Errorf("want %q, and no pod of another snapshotter", tc.names)
			}
			run(t, "ctr", "--namespace", "k8s.io", "snapshots", "--snapshotter", "cleave", "usage", p.container)
			kubeletUses(t, containerdSocket)
			run(t, "systemctl", "reset-failed")
			if tc.resumed != "" {
				run(t, "cleave", "install", "--yes", "--resume")
				kubeletUses(t, tc.resumed)
			}
			if now := p.pid(t); now != pid {
				t.Errorf("the pod's process was %d and is %d", pid, now)
			}
			if tc.remove != nil {
				t.Log(tc.remove(t))
			} else {
				run(t, "cleave", "uninstall", "--yes", "--restart-pods")
			}
			asBefore(t)
			staticPod(t, name)
		}) {
			return
		}
	}
}
