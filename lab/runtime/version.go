package runtime

import (
	"context"
	"fmt"
	"os/exec"
	"regexp"
	"strconv"
)

// oldestMinor is the oldest containerd 2 that reads the newest configuration.
const oldestMinor = 3

var minorVersion = regexp.MustCompile(`\sv?2\.(\d+)\.\S+`)

// CheckVersion returns an error unless a containerd can run beside the machine's own.
func CheckVersion(ctx context.Context, containerd string) error {
	out, err := exec.CommandContext(ctx, containerd, "--version").Output()
	if err != nil {
		return fmt.Errorf("ask %s for its version: %w", containerd, err)
	}
	if found := minorVersion.FindSubmatch(out); found != nil {
		if minor, err := strconv.Atoi(string(found[1])); err == nil && minor >= oldestMinor {
			return nil
		}
	}
	return fmt.Errorf("%s is older than 2.%d, so its shims would share a folder with the machine's: use a newer containerd", containerd, oldestMinor)
}
