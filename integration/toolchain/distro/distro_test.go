package distro

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// fakeApt installs the programs of the packages one and common, and knows no package new. Before an update
// it knows none.
const fakeApt = `#!/bin/sh
cd "${0%/*}"
[ "$1" != update ] || { : >lists; exit 100; } # one of the sources is broken
[ -e lists ] || exit 100
[ "$1" != show ] || { [ "$2" != new ] && echo "Package: $2"; exit; }
for word; do
	case $word in
	new | unknown) exit 100 ;;
	one | common) : >"$word-program"; /bin/chmod +x "$word-program" ;;
	esac
done
`

func TestEnsure(t *testing.T) {
	renamed := program("common-program", "new")
	renamed.packages = append(renamed.packages, "common")
	usual := []need{program("one-program", "one"), renamed}
	for _, tc := range []struct {
		name      string
		apt, root bool
		needs     []need
		says      string
	}{
		{"a new machine with apt", true, true, usual, ""},
		{"nothing is missing", false, false, []need{file("/", "base-files")}, ""},
		{"no apt", false, true, usual, "lacks one-program, common-program, and has no apt-get"},
		{"no apt, and not root", false, false, usual, "lacks one-program, common-program, and has no apt-get"},
		{"not root", true, false, usual[:1], "apt-get install one"},
		{"apt has no such package", true, true, []need{program("rare", "unknown")}, "install rare by hand"},
		{"the package does not help", true, true, []need{program("rare", "one")}, "still lacks rare"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			dir := t.TempDir()
			t.Setenv("PATH", dir)
			if tc.apt {
				writeAll(t, dir, fakeApt, "apt-get", "apt-cache")
			}
			said := ""
			if err := ensure(t.Context(), io.Discard, tc.needs, tc.root); err != nil {
				said = err.Error()
			}
			if (said == "") != (tc.says == "") || !strings.Contains(said, tc.says) {
				t.Errorf("got %q, want %q", said, tc.says)
			}
		})
	}
}

func TestTheFirstFolderWithAllPluginsIsTaken(t *testing.T) {
	some, all := t.TempDir(), t.TempDir()
	writeAll(t, some, "", "loopback", "portmap")
	writeAll(t, all, "", "bridge", "host-local", "loopback", "portmap", "ptp")
	t.Setenv("CNI_PATH", "/no/such/folder:"+some+":"+all)
	if got, err := CNIPlugins(); got != all {
		t.Errorf("got %q, %v, want %s", got, err, all)
	}
	if _, err := firstWithPlugins([]string{some}); err == nil || !strings.Contains(err.Error(), "CNI_PATH") {
		t.Errorf("a folder with two plugins gave %v", err)
	}
}

func writeAll(t *testing.T, dir, content string, names ...string) {
	t.Helper()
	for _, name := range names {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o755); err != nil {
			t.Fatal(err)
		}
	}
}
