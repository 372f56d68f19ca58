package install

import (
	"testing"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/evict/admission"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

func TestWhichShortageACopyWaitsFor(t *testing.T) {
	t.Parallel()
	const cost = 100 << 20
	for name, tc := range map[string]struct {
		rollback           bool
		available, missing int64
		waits              bool
	}{
		"an upgrade on a short disk":         {available: 5 << 30, missing: 1 << 30, waits: true},
		"a rollback on it":                   {rollback: true, available: 5 << 30, missing: 1 << 30},
		"a rollback would make it short":     {rollback: true, available: 5 << 30, missing: cost, waits: true},
		"a rollback would take what is left": {rollback: true, available: 150 << 20, missing: 5 << 30, waits: true},
	} {
		short := Copies{Rollback: tc.rollback}.preventedBy(admission.Pressure{{Available: tc.available, Cost: cost, Missing: tc.missing}})
		if waits := len(short) > 0; waits != tc.waits {
			t.Errorf("%s: it waits: %t", name, waits)
		}
	}
}

func TestPendingRoots(t *testing.T) {
	t.Parallel()
	const split = "version: 1\nmode: crio\nsnapshotter: {imageRoot: /mnt/new, containerRoot: /var/lib/layers}\n"
	const own = "/srv/cleave.yaml"
	plain, moved := config.Default(), config.Default()
	moved.Snapshotter.ImageRoot, moved.Snapshotter.ContainerRoot = "/mnt/old", "/var/lib/layers"
	for name, tc := range map[string]struct {
		cfg        config.Config
		path, text string
		wantRoot   string
		wantMode   config.Mode
	}{
		"a move":                {plain, own, split, "/mnt/new", config.ModeCRIO},
		"an install, no move":   {plain, own, "version: 1\nmode: observe\n", "", plain.Mode},
		"another file":          {plain, config.DefaultPath, split, "", plain.Mode},
		"a node that has roots": {moved, own, split, "/mnt/old", moved.Mode},
	} {
		steps := []transaction.Step{{}, {Edit: &transaction.Edit{Path: tc.path, After: new([]byte(tc.text))}}}
		got := withPendingRoots(tc.cfg, own, steps)
		if got.Snapshotter.ImageRoot != tc.wantRoot || got.Mode != tc.wantMode {
			t.Errorf("%s: images in %q and mode %s, want %q and %s", name, got.Snapshotter.ImageRoot, got.Mode, tc.wantRoot, tc.wantMode)
		}
	}
}
