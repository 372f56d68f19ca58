package lab

import (
	"path/filepath"
	"testing"

	"github.com/cleave-cri/cleave/engine/sim"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/scenario"
	"github.com/cleave-cri/cleave/lab/scenarionode"
	"github.com/cleave-cri/cleave/simulate"
)

// Each scenario can be played on a real node, and meets its expectations in the simulator.
func TestShippedScenarios(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("../../docs/lab/*.yaml")
	if err != nil || len(files) == 0 {
		t.Fatalf("%d scenarios, %v", len(files), err)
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
			outcome, err := simulate.Play(s, sim.CleaveProfile)
			if err != nil || len(outcome.Unexpected) > 0 {
				t.Errorf("in the simulator: %q, %v", outcome.Unexpected, err)
			}
		})
	}
}
