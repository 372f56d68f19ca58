package distro

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// CNIPlugins returns the folder with the CNI plugins that tests use. It looks in CNI_PATH, and then
// where Debian and Ubuntu, Fedora and SUSE, and the plugins' own release keep them.
func CNIPlugins() (string, error) {
	dirs := filepath.SplitList(os.Getenv("CNI_PATH"))
	for _, dir := range dirs {
		if !filepath.IsAbs(dir) {
			return "", fmt.Errorf("find the CNI plugins: CNI_PATH has %q: give an absolute path, since tests run in other folders", dir)
		}
	}
	return firstWithPlugins(append(dirs, "/usr/lib/cni", "/usr/libexec/cni", "/opt/cni/bin"))
}

func firstWithPlugins(dirs []string) (string, error) {
	plugins := []string{"bridge", "host-local", "loopback", "portmap", "ptp"}
	for _, dir := range dirs {
		lacks := func(plugin string) bool {
			_, err := exec.LookPath(filepath.Join(dir, plugin))
			return err != nil
		}
		if !slices.ContainsFunc(plugins, lacks) {
			return dir, nil
		}
	}
	return "", fmt.Errorf("find the CNI plugins %s: none of %s has them all; run `make deps`, or name their folder in CNI_PATH",
		strings.Join(plugins, ", "), strings.Join(dirs, ", "))
}
