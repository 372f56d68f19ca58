package walk

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

func TestPattern(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]string{
		"app-2026-01-02T10:00:00.log.gz": "app-*.log.gz",
		"core.java.4711.1767225600":      "core.java.*",
		"java_pid12.hprof":               "java_pid*.hprof",
		"sess_ab12":                      "sess_*",
		"sess_9x8y":                      "sess_*",
		"0001.mp4":                       "*.mp4",
		"syslog.1":                       "syslog.*",
		"film.mp4":                       "",
		"0001":                           "",
		"readme":                         "",
	} {
		if got := Pattern(name); got != want {
			t.Errorf("%s: %q, want %q", name, got, want)
		}
	}
}

// A pattern is found among more others than are counted, also if workers share its folder. A marked folder is listed
// although it only holds another.
func TestPatternsAndMarks(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	folder := filepath.Join(root, "marked", "spool")
	makeDir(t, folder)
	for i := range 2000 {
		write(t, filepath.Join(folder, fmt.Sprint(strings.Repeat("x", 1+i%200), "-", i)), 0)
	}
	for i := range 20 {
		write(t, filepath.Join(folder, fmt.Sprint("core.", i)), 64<<10)
	}
	got, err := FindLargest(t.Context(), root, Options{Workers: 4, Mark: func(path string) bool { return path == "/marked" }}, ByBytes, 3)
	must(t, err)
	if len(got.Patterns) != 1 || got.Patterns[0] != (Holding{"/marked/spool/core.*", 20 * 64 << 10, 20}) {
		t.Errorf("patterns: %+v", got.Patterns)
	}
	if bytes, inodes := du(t, filepath.Dir(folder)); len(got.Marked) != 1 || got.Marked[0] != (Holding{"/marked", bytes, inodes}) {
		t.Errorf("marked: %+v; du has %d and %d", got.Marked, bytes, inodes)
	}
}
