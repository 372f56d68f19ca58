package kubelet

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
)

func TestPrintingIsNotRunning(t *testing.T) {
	t.Parallel()
	for flag, runs := range map[string]bool{
		"--version": false, "--version=true": false, "--version=raw": false, "--help": false, "-h": false,
		"--version=false": true, "--version=v1.37.2-patched": true, "-v=2": true,
	} {
		t.Run(flag, func(t *testing.T) {
			t.Parallel()
			n := newFakeNode(t)
			n.process(6, "kubelet", "--root-dir=/r", flag)
			if s, err := n.find(Choice{}); runs != (s.PID == 6) || runs == errors.Is(err, ErrNotRunning) {
				t.Errorf("alone: process %d, %v", s.PID, err)
			}
			n.process(5, "/usr/bin/kubelet")
			if s, err := n.find(Choice{}); runs == (s.PID == 5) || runs != errors.Is(err, ErrSeveral) {
				t.Errorf("beside a kubelet: process %d, %v", s.PID, err)
			}
		})
	}
}

// A subshell is a child that stays between fork and exec. A child that has called exec counts.
func TestForkIsNotItsParent(t *testing.T) {
	t.Parallel()
	if os.Geteuid() != 0 {
		t.Skip("needs root: only root's processes are listed")
	}
	name := fmt.Sprintf("forking-%d", os.Getpid())
	bash, err := exec.LookPath("bash")
	must(t, err)
	program := filepath.Join(t.TempDir(), name)
	must(t, os.Symlink(bash, program))
	for script, children := range map[string]int{
		`(echo; read -r _); :`:                0,
		`(exec "$0" -c 'echo; read -r _'); :`: 1,
	} {
		cmd := exec.CommandContext(t.Context(), program, "-c", script)
		stop, err := cmd.StdinPipe()
		must(t, err)
		ready, err := cmd.StdoutPipe()
		must(t, err)
		must(t, cmd.Start())
		_, err = ready.Read(make([]byte, 1))
		must(t, err)
		found, err := Reader{}.Named(t.Context(), name)
		if err != nil || len(found) != 1+children || !slices.Contains(found, cmd.Process.Pid) {
			t.Errorf("%s: found %v, %v; want process %d and %d children", script, found, err, cmd.Process.Pid, children)
		}
		standing{cmd, stop}.end(t)
	}
}

// The child's first arguments come through a pipe, so that its exec falls between two reads.
func TestChildCallsExecMeanwhile(t *testing.T) {
	t.Parallel()
	n := newFakeNode(t)
	n.process(5, "kubelet")
	n.process(6, "kubelet")
	n.write("proc/6/cmdline", "iptables\x00-V\x00")
	cmdline, afterExec := n.path("proc/6/cmdline"), n.path("after-exec")
	must(t, os.Rename(cmdline, afterExec))
	must(t, syscall.Mkfifo(cmdline, 0o600))
	done := make(chan error, 1)
	go func() {
		_, err := n.find(Choice{})
		done <- err
	}()
	beforeExec, err := os.OpenFile(cmdline, os.O_WRONLY, 0) // waits for the reader
	must(t, err)
	must(t, os.Rename(afterExec, cmdline))
	_, err = beforeExec.WriteString("kubelet\x00")
	must(t, errors.Join(err, beforeExec.Close()))
	must(t, <-done)
}
