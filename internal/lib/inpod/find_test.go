package inpod

import (
	"crypto/rand"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
)

func TestFind(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	for name, attr := range map[string]*syscall.SysProcAttr{
		"root":            nil,
		"another user":    {Credential: &syscall.Credential{Uid: 1000}},
		"an ordinary pod": {Cloneflags: syscall.CLONE_NEWPID},
	} {
		t.Run(name, func(t *testing.T) {
			dir, command := t.TempDir(), rand.Text()
			if err := os.WriteFile(filepath.Join(dir, "socket"), nil, 0o600); err != nil {
				t.Fatal(err)
			}
			root, err := os.Open(dir)
			if err != nil {
				t.Fatal(err)
			}
			defer root.Close()                                      //nolint:errcheck // only read
			cmd := exec.CommandContext(t.Context(), "yes", command) // it waits at its full pipe
			cmd.SysProcAttr, cmd.ExtraFiles = attr, []*os.File{root}
			out, err := cmd.StdoutPipe()
			if err == nil {
				err = cmd.Start()
			}
			if err == nil {
				t.Cleanup(func() { _ = cmd.Wait() }) //nolint:errcheck // it is killed
				_, err = out.Read(make([]byte, 1))
			}
			if err != nil {
				t.Fatal(err)
			}
			if path, runs := Find(command, "/socket"); runs != (attr == nil) || runs != (path != "") {
				t.Errorf("runs: %t, path: %q", runs, path)
			}
		})
	}
}
