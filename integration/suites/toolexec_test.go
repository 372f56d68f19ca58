package main

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestOnlyAChangedTestIsLinkedAgain(t *testing.T) {
	t.Parallel()
	module, cache := t.TempDir(), t.TempDir()
	script, err := filepath.Abs("toolexec.sh")
	write := func(name, text string) error { return os.WriteFile(filepath.Join(module, name), []byte(text), 0o600) }
	if err := errors.Join(err, write("go.mod", "module m\n"), write("m_test.go", "package m\n")); err != nil {
		t.Fatal(err)
	}
	run := func(word string) (kept os.FileInfo) {
		t.Helper()
		if err := write("m.go", "package m\nfunc init() { println(`"+word+"`) }\n"); err != nil {
			t.Fatal(err)
		}
		cmd := exec.CommandContext(t.Context(), "go", "test", "-vet=off", "-toolexec='"+script+"'")
		cmd.Dir, cmd.Env = module, append(os.Environ(), "CLEAVE_CACHE="+cache)
		if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), word) {
			t.Fatalf("want %q, got %v:\n%s", word, err, out)
		}
		files, err := filepath.Glob(filepath.Join(cache, "tests/m.test/*/*"))
		if err != nil || len(files) != 1 {
			t.Fatalf("want one program in the cache, got %v, %v", files, err)
		}
		if kept, err = os.Stat(files[0]); err != nil {
			t.Fatal(err)
		}
		return kept
	}
	if first, again := run("first"), run("first"); !again.ModTime().Equal(first.ModTime()) {
		t.Error("the same program was linked again")
	}
	run("second")
}
