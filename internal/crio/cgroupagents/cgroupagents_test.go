package cgroupagents

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestRunning(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name      string
		processes []string // an empty one has just ended
		want      []string
	}{
		{"Falco", []string{"systemd", "", "falco"}, []string{"Falco"}},
		{"two of it", []string{"falco", "kubelet", "falco"}, []string{"Falco"}},
		{"only its helpers", []string{"falcoctl", "falcosidekick"}, nil},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			proc := t.TempDir()
			for i, name := range tc.processes {
				dir := filepath.Join(proc, strconv.Itoa(i+1))
				err := os.Mkdir(dir, 0o700)
				if name != "" {
					err = errors.Join(err, os.WriteFile(filepath.Join(dir, "comm"), []byte(name+"\n"), 0o600))
					err = errors.Join(err, os.WriteFile(filepath.Join(dir, "cmdline"), []byte(name+"\x00"), 0o600))
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			if diff := cmp.Diff(tc.want, runningIn(proc)); diff != "" {
				t.Error(diff)
			}
		})
	}
}
