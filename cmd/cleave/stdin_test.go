package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// TestRecordsFromStandardInput: a pipe gives the same output as the file, and the same page.
func TestRecordsFromStandardInput(t *testing.T) {
	dir := t.TempDir()
	records, html := filepath.Join(dir, "-"), filepath.Join(dir, "page.html")
	mustRun(t, "simulate", "../../docs/examples/inodes.yaml", "--record", records)
	output := func(args ...string) string {
		out := mustRun(t, args...)
		written, _ := os.ReadFile(html) //nolint:errcheck // only --html writes it
		return out + string(written)
	}
	stdin := os.Stdin
	t.Cleanup(func() { os.Stdin = stdin })
	for _, args := range [][]string{{"explain"}, {"replay"}, {"timeline"}, {"timeline", "--html", html}} {
		cat := exec.CommandContext(t.Context(), "cat", records)
		pipe, err := cat.StdoutPipe()
		file, ok := pipe.(*os.File)
		if !ok {
			t.Fatal(err)
		}
		if err := cat.Start(); err != nil {
			t.Fatal(err)
		}
		os.Stdin = file
		if got, want := output(append(args, "-")...), output(append(args, records)...); got != want {
			t.Errorf("%v: got\n%.2000s\nwant\n%.2000s", args, got, want)
		}
		if err := cat.Wait(); err != nil {
			t.Error(err)
		}
	}
}
