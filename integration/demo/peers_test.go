package main

import (
	"os"
	"path/filepath"
	"testing"
)

func TestInstalledRuntime(t *testing.T) {
	for _, c := range []struct {
		says         string
		shim, serves bool
	}{
		{"containerd github.com/containerd/containerd/v2 v2.4.2 1a2b3c", true, true},
		{"containerd containerd.io 2.3.8 1a2b3c", true, true},
		{"containerd github.com/containerd/containerd/v2 2.10.0~ds1 1a2b3c", true, true},
		{"containerd github.com/containerd/containerd/v2 v2.4.2 1a2b3c", false, false},
		{"containerd github.com/containerd/containerd/v2 v2.1.9 1a2b3c", true, false},
		{"containerd github.com/containerd/containerd 1.6.20~ds1 1.6.20~ds1-1+deb12u2", true, false},
	} {
		dir := t.TempDir()
		t.Setenv("PATH", dir)
		names := []string{"containerd"}
		if c.shim {
			names = append(names, "containerd-shim-runc-v2")
		}
		for _, name := range names {
			if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\necho '"+c.says+"'\n"), 0o700); err != nil {
				t.Fatal(err)
			}
		}
		if got := installedRuntime(t.Context()); (got != nil) != c.serves {
			t.Errorf("%q, with a shim %t: got %q", c.says, c.shim, got)
		}
	}
}
