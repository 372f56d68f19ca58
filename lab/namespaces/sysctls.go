package namespaces

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
)

// KubeletSysctls returns the settings of the whole machine that a kubelet changes unless they have
// these values already, by their files. It never changes them back, and no namespace confines them.
func KubeletSysctls() map[string]string {
	return map[string]string{
		"/proc/sys/vm/overcommit_memory":      "1",
		"/proc/sys/vm/panic_on_oom":           "0",
		"/proc/sys/kernel/panic":              "10",
		"/proc/sys/kernel/panic_on_oops":      "1",
		"/proc/sys/kernel/keys/root_maxkeys":  "1000000",
		"/proc/sys/kernel/keys/root_maxbytes": "25000000",
	}
}

// coverSysctls binds plain files with the values that a kubelet wants over the machine's settings.
func coverSysctls() error {
	const dir = "/run/cleave-lab-sysctls" // /run is this program's own by now
	if err := os.Mkdir(dir, 0o755); err != nil {
		return fmt.Errorf("cover the machine's sysctls: %w", err)
	}
	for path, value := range KubeletSysctls() {
		file := filepath.Join(dir, filepath.Base(path))
		if err := os.WriteFile(file, []byte(value+"\n"), 0o644); err != nil {
			return fmt.Errorf("cover the machine's sysctls: %w", err)
		}
		if err := unix.Mount(file, path, "", unix.MS_BIND, ""); err != nil {
			return fmt.Errorf("cover the machine's sysctls: %w", &os.PathError{Op: "mount", Path: path, Err: err})
		}
	}
	return nil
}

// SafeForKubelet returns an error if a kubelet that this process starts would change the machine,
// which it does anywhere but inside [Reexec].
func SafeForKubelet() error {
	for _, path := range slices.Sorted(maps.Keys(KubeletSysctls())) {
		var fs unix.Statfs_t
		if err := unix.Statfs(path, &fs); err != nil {
			return &os.PathError{Op: "statfs", Path: path, Err: err}
		}
		if fs.Type == unix.PROC_SUPER_MAGIC {
			return fmt.Errorf("a kubelet would change the machine's %s: this program is not in namespaces of its own", path)
		}
	}
	return nil
}
