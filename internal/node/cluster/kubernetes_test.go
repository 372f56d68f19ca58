package cluster

import (
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/config"
)

// startKubelet starts a shell with the name and the command line of a kubelet that uses a socket.
func startKubelet(t *testing.T, socket string) (pid int, stop func()) {
	t.Helper()
	program := filepath.Join(t.TempDir(), "kubelet")
	if err := os.Symlink("/bin/sh", program); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), program, "-c", "echo; read _", "--container-runtime-endpoint=unix://"+socket)
	if _, err := cmd.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err == nil {
		_, err = out.Read(make([]byte, 1))
	}
	if err != nil {
		t.Fatal(err)
	}
	stop = sync.OnceFunc(func() { _, _ = cmd.Process.Kill(), cmd.Wait() }) //nolint:errcheck // it is killed
	t.Cleanup(stop)
	return cmd.Process.Pid, stop
}

// Evictions and the kubelet's wait don't have to wait for the next periodic lookup.
func TestARestartedKubeletIsFoundAtOnce(t *testing.T) {
	t.Parallel()
	if os.Geteuid() != 0 {
		t.Skip("only a process of root counts as a kubelet")
	}
	socket := filepath.Join(t.TempDir(), "cleave.sock")
	cfg := config.Default()
	cfg.Runtime.Endpoint = config.Endpoint("unix://" + socket + ".runtime")
	k := New(cfg, []string{socket}, zap.NewNop())
	_, stop := startKubelet(t, socket)
	if err := k.find(t.Context()); err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() { k.Run(t.Context(), nil) })
	<-k.Found()
	if stop(); k.RunningKubelet() != nil || k.Settings() == nil {
		t.Error("a kubelet that has ended still runs, or its settings are lost")
	}
	pid, _ := startKubelet(t, socket)
	began := time.Now()
	s := k.RunningKubelet()
	if s == nil && time.Since(began) >= lookupWait { // a loaded machine
		for range 6 {
			s = k.RunningKubelet()
		}
	}
	if s == nil || s.PID != pid {
		t.Errorf("found %+v, want process %d", s, pid)
	}
}
