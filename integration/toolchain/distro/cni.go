package distro

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// CNIPlugins returns the folder with the CNI plugins that tests use. It looks in CNI_PATH, and then
// where Debian and Ubuntu, Fedora and SUSE, and the plugins' own release keep them.
func CNIPlugins() (string, error) {
	return firstWithPlugins(append(filepath.SplitList(os.Getenv("CNI_PATH")), "/usr/lib/cni", "/usr/libexec/cni", "/opt/cni/bin"))
}

func firstWithPlugins(dirs []string) (string, error) {
	plugins := []string{"bridge", "host-local", "loopback", "portmap", "ptp"}
	for _, dir := range dirs {
		lacks := func(plugin string) bool { return !exists(filepath.Join(dir, plugin)) }
		if filepath.IsAbs(dir) && !slices.ContainsFunc(plugins, lacks) {
			return dir, nil
		}
	}
	return "", fmt.Errorf("find the CNI plugins %s: none of %s has them all; run `make deps`, or name their folder in CNI_PATH",
		strings.Join(plugins, ", "), strings.Join(dirs, ", "))
}
