package rollout

import (
	"path/filepath"
	"testing"

	"github.com/cleave-cri/cleave/released"
)

// TestReleased: the last attempt of a release can be read, and releases can read today's.
func TestReleased(t *testing.T) {
	t.Parallel()
	released.Stored(t, attemptFile, attempt{})
	released.File(t, attemptFile, func(t *testing.T, path string) {
		a, err := readAttempt(filepath.Dir(path))
		if err != nil {
			t.Fatal(err)
		}
		released.Whole(t, path, a)
	})
}

// TestReleasedSpec: what the chart of a release wanted on a node can be read, and releases can read today's.
func TestReleasedSpec(t *testing.T) {
	t.Parallel()
	released.Stored(t, specFile, Spec{})
	released.File(t, specFile, func(t *testing.T, path string) {
		_, spec, err := readVersion(filepath.Dir(path))
		if err != nil {
			t.Fatal(err)
		}
		released.Whole(t, path, spec)
	})
}
