package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/internal/lib/version"
)

// TestGoInstall runs the manual's command, with the checkout in the place of the public repository.
func TestGoInstall(t *testing.T) {
	if os.Getenv("CLEAVE_RELEASE") == "" {
		t.Skip("make test-release runs it")
	}
	const module = "github.com/cleave-cri/cleave"
	run := func(env []string, args ...string) string {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
		cmd.Env, cmd.Stderr = append(cmd.Environ(), env...), t.Output()
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("%q: %v", args, err)
		}
		return strings.TrimSpace(string(out))
	}
	dir := t.TempDir()
	// The dependencies come from Go's cache, which must not get this version of the module.
	run([]string{
		"CGO_ENABLED=0", "GOBIN=" + dir, "GOMODCACHE=" + filepath.Join(dir, "modules"), "GOFLAGS=-modcacherw -trimpath",
		"GOPROXY=file://" + run(nil, "go", "env", "GOMODCACHE") + "/cache/download", "GONOPROXY=" + module, "GOSUMDB=off",
		"GIT_ALLOW_PROTOCOL=file", "GIT_CONFIG_COUNT=1", "GIT_CONFIG_VALUE_0=https://" + module,
		"GIT_CONFIG_KEY_0=url.file://" + run(nil, "git", "rev-parse", "--show-toplevel") + ".insteadOf",
	}, "go", "install", module+"/cmd/cleave@HEAD", module+"/cmd/kubectl-cleave@HEAD")
	for _, command := range [][]string{{"cleave", "version"}, {"kubectl-cleave", "--version"}} {
		if said := run(nil, filepath.Join(dir, command[0]), command[1]); !strings.Contains(said, " "+version.Release) {
			t.Errorf("%s says %q, want version %s", command, said, version.Release)
		}
	}
	if said := run(nil, filepath.Join(dir, "cleave"), "du", dir); !strings.Contains(said, "modules") {
		t.Errorf("cleave du does not find the folder of the modules:\n%s", said)
	}
}
