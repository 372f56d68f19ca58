package snapshotter

import (
	"strings"
	"testing"
)

// A sandbox image with a short name, as k3s has it, must be found among containerd's images.
func TestStoredName(t *testing.T) {
	t.Parallel()
	digest := "@sha256:" + strings.Repeat("a", 64)
	for image, end := range map[string]string{
		"vendor/pause:3.6":                  "/vendor/pause:3.6",
		"pause":                             "/library/pause:latest",
		"registry.example/pause:3" + digest: "registry.example/pause" + digest,
	} {
		if got := storedName(image); !strings.HasSuffix(got, end) {
			t.Errorf("%s is stored as %s, want %s at the end", image, got, end)
		}
	}
}
