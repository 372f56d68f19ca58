package install

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestUnsupportedSystems: an install that would be lost at the next boot, or can't be written, is
// refused at once, with the alternatives.
func TestUnsupportedSystems(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		units, root folder
		want        string
	}{
		"usual":                  {folder{}, folder{}, ""},
		"all in memory, a guest": {folder{inMemory: true}, folder{inMemory: true}, ""},
		"Container-Optimized OS": {folder{inMemory: true}, folder{readOnly: true}, "created again at each boot"},
		"Bottlerocket":           {folder{inMemory: true}, folder{readOnly: true}, "created again at each boot"},
		"/etc in the image":      {folder{readOnly: true}, folder{readOnly: true}, "read-only"},
		"only /usr is read-only": {folder{}, folder{readOnly: true}, ""},
	} {
		err := withAlternatives(unfit("/etc", tc.units, tc.root, name))
		if (tc.want == "") != (err == nil) {
			t.Errorf("%s: %v", name, err)
		}
		if err != nil && (!errors.Is(err, ErrUnfit) || !strings.Contains(err.Error(), tc.want) || !strings.Contains(err.Error(), name) || !strings.Contains(err.Error(), "proxy=false")) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if f, err := lookAt("/dev/shm/not/made/yet"); err != nil || !f.inMemory {
		t.Errorf("/dev/shm: %+v, %v", f, err)
	}
	if f, err := lookAt(t.TempDir()); err != nil || f.readOnly {
		t.Errorf("a folder that can be written to: %+v, %v", f, err)
	}
}

func TestSystemName(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	if got := systemName(root); got != "unnamed" {
		t.Error(got)
	}
	if err := os.MkdirAll(filepath.Join(root, "usr/lib"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(root, "usr/lib/os-release"), []byte("ID=cos\nPRETTY_NAME=\"Container-Optimized OS from Google\"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := systemName(root); got != "Container-Optimized OS from Google" {
		t.Error(got)
	}
}
