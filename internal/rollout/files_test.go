package rollout

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/cleave-cri/cleave/systemd"
)

// TestOnlyAnotherProgramIsCopied: a needless copy can take a disk across the kubelet's threshold, which costs a pod.
func TestOnlyAnotherProgramIsCopied(t *testing.T) {
	t.Parallel()
	overwrite := func(path string) error { return os.WriteFile(path, []byte("xx"), 0) }
	for _, tc := range []struct {
		name, program string
		damage        func(kept, installed string) error
		// wantCopied says whether the kept and the installed program are new files afterwards.
		wantCopied [2]bool
	}{
		{"the same program", "v1", nil, [2]bool{false, false}},
		{"another of the same size", "v2", nil, [2]bool{true, true}},
		{"the kept one was overwritten", "v1", func(kept, _ string) error { return overwrite(kept) }, [2]bool{true, false}},
		{"the installed one was overwritten", "v1", func(_, installed string) error { return overwrite(installed) }, [2]bool{false, true}},
		{"the installed one is not executable", "v1", func(_, installed string) error { return os.Chmod(installed, 0o644) }, [2]bool{false, true}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			f := newFake(t)
			paths := [2]string{filepath.Join(f.dir, current, systemd.Executable), filepath.Join(f.root, systemd.Executable)}
			rollOut := func(program string) (files [2]os.FileInfo) {
				if _, err := f.pod(t.Context(), program, Spec{}); err != nil {
					t.Fatal(err)
				}
				for i, path := range paths {
					text, errRead := os.ReadFile(path)
					info, errStat := os.Stat(path)
					if err := errors.Join(errRead, errStat); err != nil || string(text) != program {
						t.Fatalf("%s has %q, %v; want %q", path, text, err, program)
					}
					files[i] = info
				}
				return files
			}
			before := rollOut("v1")
			if tc.damage != nil {
				if err := tc.damage(paths[0], paths[1]); err != nil {
					t.Fatal(err)
				}
			}
			f.config = "reclaim: {enabled: true}\n"
			for i, after := range rollOut(tc.program) {
				if copied := !os.SameFile(before[i], after); copied != tc.wantCopied[i] {
					t.Errorf("%s was copied: %t; want %t", paths[i], copied, tc.wantCopied[i])
				}
			}
		})
	}
}
