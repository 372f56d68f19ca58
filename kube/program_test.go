package kube

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/cleave-cri/cleave/lab/need"
)

// TestProgramsOfKubeconfigs: a credential plugin runs as root, so only root may have configured it,
// and written it.
func TestProgramsOfKubeconfigs(t *testing.T) {
	t.Parallel()
	need.Root(t)
	const user = 1000
	cases := []struct {
		name string
		make func(t *testing.T, dir string) error // the kubeconfig is dir/config, the program dir/bin/plugin
		runs bool
	}{
		{"root's", func(*testing.T, string) error { return nil }, true},
		{"another's", func(_ *testing.T, dir string) error { return os.Chown(filepath.Join(dir, "config"), user, user) }, false},
		{"one that all write to", func(_ *testing.T, dir string) error { return os.Chmod(filepath.Join(dir, "config"), 0o666) }, false},
		{"one that a group writes to", func(_ *testing.T, dir string) error { return os.Chmod(filepath.Join(dir, "config"), 0o620) }, false},
		{"in another's folder", func(_ *testing.T, dir string) error { return os.Chown(dir, user, 0) }, false},
		{"in a folder of all", func(_ *testing.T, dir string) error { return os.Chmod(dir, 0o777) }, false},
		{"in a folder of all where each has his own", func(_ *testing.T, dir string) error { return os.Chmod(dir, 0o777|os.ModeSticky) }, true},
		{"through a link", func(_ *testing.T, dir string) error {
			return errors.Join(os.Rename(filepath.Join(dir, "config"), filepath.Join(dir, "real")), os.Symlink("bin/../real", filepath.Join(dir, "config")))
		}, true},
		{"through another's link", func(_ *testing.T, dir string) error {
			real, theirs := filepath.Join(dir, "real"), filepath.Join(dir, "theirs")
			return errors.Join(os.Rename(filepath.Join(dir, "config"), real), os.Symlink(real, theirs), os.Lchown(theirs, user, user),
				os.Symlink(theirs, filepath.Join(dir, "config")))
		}, false},
		{"in a pod's volume", func(_ *testing.T, dir string) error {
			volume := filepath.Join(dir, "pods/1c3ff9f1-9b4e-4d46-a6d6-1d3f0a1b2c3d/volumes/kubernetes.io~empty-dir/v")
			return errors.Join(os.MkdirAll(volume, 0o755), os.Rename(filepath.Join(dir, "config"), filepath.Join(volume, "config")),
				os.Symlink(filepath.Join(volume, "config"), filepath.Join(dir, "config")))
		}, false},
		{"with another's program", func(_ *testing.T, dir string) error { return os.Chown(filepath.Join(dir, "bin/plugin"), user, user) }, false},
	}
	for _, tc := range cases {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			config, program := filepath.Join(dir, "config"), filepath.Join(dir, "bin/plugin")
			ran := filepath.Join(dir, "ran")
			if err := os.Mkdir(filepath.Dir(program), 0o755); err != nil {
				t.Fatal(err)
			}
			need.Program(t, program, []byte("#!/bin/sh\n: >"+ran+"\n"))
			err := errors.Join(
				os.WriteFile(config, []byte(`{apiVersion: v1, kind: Config, current-context: c, contexts: [{name: c, context: {cluster: c, user: u}}],
  clusters: [{name: c, cluster: {server: "https://127.0.0.1:1"}}],
  users: [{name: u, user: {exec: {apiVersion: client.authentication.k8s.io/v1, interactiveMode: Never, command: `+program+`}}}]}`), 0o600),
				tc.make(t, dir))
			if err != nil {
				t.Fatal(err)
			}
			c, err := NewClient(ConnectOptions{Kubeconfig: config, Node: "n"})
			if (err == nil) != tc.runs || err != nil && !errors.Is(err, ErrOthersWrite) {
				t.Errorf("a client of it: %v, want one: %t", err, tc.runs)
			}
			if err == nil {
				if _, err := c.Pod(t.Context(), "shop", "web"); err == nil {
					t.Error("a server answered where none is")
				}
			}
			if _, err := os.Stat(ran); (err == nil) != tc.runs {
				t.Errorf("its program ran: %t, want %t", err == nil, tc.runs)
			}
		})
	}
}
