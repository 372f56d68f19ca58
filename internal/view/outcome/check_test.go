package outcome

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/engine/sim"
)

func TestAgainst(t *testing.T) {
	t.Parallel()
	lab := &sim.Result{Evicted: []string{"b", "a", "a"}, ImagesRemoved: []string{"i"}}
	if got := Against(lab, &sim.Result{Evicted: []string{"a", "b"}, ImagesRemoved: []string{"i"}}); len(got) > 0 {
		t.Errorf("the same: %q", got)
	}
	want := []string{"evicted: a, b on the real node, a in the simulator", "images removed: i on the real node, none in the simulator"}
	if diff := cmp.Diff(want, Against(lab, &sim.Result{Evicted: []string{"a"}})); diff != "" {
		t.Error(diff)
	}
}
