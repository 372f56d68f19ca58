package kubelet

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestDropInsShareTheLimits: a thousand drop-ins, each within the limits of a file, would take
// gigabytes.
func TestDropInsShareTheLimits(t *testing.T) {
	t.Parallel()
	long := head + "other: [" + strings.Repeat("a,", maxNodes/2) + "]\n"
	_, err := assemble([]string{"--config-dir=/d"}, written{folder: slices.Repeat([]string{long}, 3)})
	if err == nil || !strings.HasPrefix(err.Error(), "/d/1.conf: ") || !strings.Contains(err.Error(), "more than 100000 values") {
		t.Errorf("many values: %v", err)
	}

	dir := t.TempDir()
	for i := range 5 {
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprintf("%d.conf", i)), make([]byte, maxFileBytes), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	tree, err := openRoot(dir, "/")
	if err != nil {
		t.Fatal(err)
	}
	defer tree.close() //nolint:errcheck // only read
	if _, err := tree.dropIns("/"); err == nil || !strings.Contains(err.Error(), "larger than 4Mi") {
		t.Errorf("many bytes: %v", err)
	}
}
