package lab

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/engine/sim"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/scenario"
	"github.com/cleave-cri/cleave/lab/scenarionode"
	"github.com/cleave-cri/cleave/simulate"
)

// TestShippedScenarios: each can be played on a real node, has a title and expectations, meets them
// in the simulator, and is in the documentation.
func TestShippedScenarios(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("../../docs/lab/*.yaml")
	if err != nil || len(files) < 15 {
		t.Fatalf("%d scenarios, %v", len(files), err)
	}
	page, err := os.ReadFile("../../docs/lab.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			t.Parallel()
			s, err := scenario.Load(file)
			if err != nil {
				t.Fatal(err)
			}
			if err := scenarionode.Playable(s, disk.Ext4); err != nil {
				t.Error(err)
			}
			if s.Lab == nil && len(s.Expect["cleave"].HeldBackBy) == 0 || s.Expect["cleave"].Evicted == nil {
				t.Error("it does not say who is evicted, and what only a real node shows")
			}
			text, err := os.ReadFile(file)
			if err != nil || !strings.HasPrefix(string(text), "# ") {
				t.Errorf("it does not begin with what it is about: %v", err)
			}
			outcome, err := simulate.Play(s, sim.CleaveProfile)
			if err != nil || len(outcome.Unexpected) > 0 {
				t.Errorf("in the simulator: %q, %v", outcome.Unexpected, err)
			}
			if !strings.Contains(string(page), "`"+filepath.Base(file)+"`") {
				t.Errorf("docs/lab.md does not name %s", filepath.Base(file))
			}
		})
	}
}
