package released

import (
	"cmp"
	"embed"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
)

//go:embed *.txt
var lists embed.FS

// Experimental begins the line of what may still change.
const Experimental = "experimental "

// Check fails if something of a list is gone or has changed, and if there is something that is not
// in it. With CLEAVE_WRITE_DOCS set, new things are added to the list as experimental. keep says
// how an old name goes on working.
func Check(t *testing.T, list, keep string, now []string) {
	t.Helper()
	text, err := lists.ReadFile(list + ".txt")
	if err != nil {
		t.Fatal(err)
	}
	gone, fresh := compare(string(text), now)
	for _, line := range gone {
		if rest, ok := strings.CutPrefix(line, Experimental); ok {
			t.Errorf("%s is gone or has changed; it was experimental: correct its line in released/%s.txt", rest, list)
			continue
		}
		t.Errorf("%s\nis released, and is gone or has changed. Programs and people use it: %s", line, keep)
	}
	if len(fresh) > 0 && os.Getenv("CLEAVE_WRITE_DOCS") != "" {
		if err := add(list, string(text), fresh); err != nil {
			t.Fatal(err)
		}
		return
	}
	for _, line := range fresh {
		t.Errorf("%s\nis new: `make docs` lists it in released/%s.txt as experimental; take that word away once it is to stay", line, list)
	}
}

// compare returns the lines of a list that are not there now, and what is there now and not in the
// list.
func compare(text string, now []string) (gone, fresh []string) {
	listed := map[string]bool{}
	for line := range strings.Lines(text) {
		line = strings.TrimSuffix(line, "\n")
		name := strings.TrimPrefix(line, Experimental)
		listed[name] = true
		if !slices.Contains(now, name) {
			gone = append(gone, line)
		}
	}
	for _, name := range now {
		if !listed[name] {
			fresh = append(fresh, name)
		}
	}
	return gone, fresh
}

// add writes a list anew, with more lines, in the order of the names.
func add(list, text string, fresh []string) error {
	lines := strings.Split(strings.TrimSuffix(text, "\n"), "\n")
	if text == "" {
		lines = nil
	}
	for _, name := range fresh {
		lines = append(lines, Experimental+name)
	}
	slices.SortFunc(lines, func(a, b string) int {
		return cmp.Compare(strings.TrimPrefix(a, Experimental), strings.TrimPrefix(b, Experimental))
	})
	_, here, _, _ := runtime.Caller(0)
	return os.WriteFile(filepath.Join(filepath.Dir(here), list+".txt"), []byte(strings.Join(lines, "\n")+"\n"), 0o644)
}
