package released

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/integration/toolchain/bin"
)

// forwarding packages keep the API that they had in bef757a6. Their doc comments let any program import them, or a
// released signature exposes their types.
var forwarding = []string{"agent/control", "agent/logger", "agent/wait", "agent/view/gateway", "agent/view/history", "agent/view/report"}

// TestAPIDiff compares the importable packages with those of each release. apidiff sees what the
// names in go.txt don't show, such as a type that can no longer be compared.
func TestAPIDiff(t *testing.T) {
	t.Parallel()
	if os.Getenv("CLEAVE_APIDIFF") == "" {
		t.Skip("make test-api runs it")
	}
	program, err := bin.Path(t.Context(), "apidiff")
	if err != nil {
		t.Fatal(err)
	}
	apidiff := func(t *testing.T, dir string, args ...string) string {
		t.Helper()
		var problems bytes.Buffer
		cmd := exec.CommandContext(t.Context(), program, args...)
		cmd.Dir, cmd.Stderr = dir, &problems
		cmd.Env = append(cmd.Environ(), "CGO_ENABLED=0")
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("apidiff %v: %v\n%s", args, err, &problems)
		}
		return string(out)
	}
	// As in go.txt, constants that are numbers are limits and versions, which may change.
	number := regexp.MustCompile(`^- \w+: value changed from [0-9]\S* to [0-9]\S*$`)
	for _, commit := range bin.Releases() {
		t.Run(commit, func(t *testing.T) {
			t.Parallel()
			sources := t.TempDir()
			if err := bin.Sources(t.Context(), commit, sources); err != nil {
				t.Fatal(err)
			}
			paths := importable
			if commit == "bef757a6" {
				paths = slices.Concat(importable, forwarding)
			}
			for _, path := range paths {
				t.Run(path, func(t *testing.T) {
					if _, err := os.Stat(filepath.Join(sources, path)); err != nil {
						t.Skipf("that release has no such package: %v", err)
					}
					api := filepath.Join(t.TempDir(), "api")
					apidiff(t, sources, "-w", api, module+path)
					for change := range strings.Lines(apidiff(t, "..", "-incompatible", api, module+path)) {
						if change = strings.TrimSpace(change); number.MatchString(change) {
							t.Log(change)
							continue
						}
						t.Errorf("programs that import it may no longer compile: %s", change)
					}
				})
			}
		})
	}
}
