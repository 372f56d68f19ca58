package reclaim

import (
	"context"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

func TestOnlyContainersThatHelpAreDeletedAheadOfAThreshold(t *testing.T) {
	t.Parallel()
	small, large := new(int64(worthwhileBytes-1)), new(int64(worthwhileBytes))
	step := record.Step{
		Containers: &record.ContainerChoice{Sandboxes: []garbage.Sandbox{{ID: "sandbox"}}},
		Items: []record.Item{
			{ID: "small", ExpectedBytes: small},
			{ID: "large", ExpectedBytes: large},
			{ID: "unmeasured"},
			{ID: "last user 1", ExpectedBytes: small},
			{ID: "last user 2", ExpectedBytes: small},
			{ID: "sandbox"},
		},
	}
	images := []inventory.Image{
		{Users: []inventory.User{{ID: "small"}, {ID: "running"}}},
		{Users: []inventory.User{{ID: "last user 1"}, {ID: "last user 2"}}},
	}
	done, err := runPart(t.Context(), step, worthwhileContainers(step, images), func(_ context.Context, part record.Step) (record.Step, error) {
		for i := range part.Items {
			part.Items[i].ActualBytes = large
		}
		return part, nil
	})
	if err != nil || len(done.Items) != len(step.Items) {
		t.Fatalf("%d of %d items are in the record: %v", len(done.Items), len(step.Items), err)
	}
	var deleted []string
	for _, item := range done.Items {
		if item.ActualBytes != nil {
			deleted = append(deleted, item.ID)
		}
		if skipped := item.ActualBytes == nil; skipped != (item.Note == record.TooSmall) {
			t.Errorf("%s has the note %q; skipped: %t", item.ID, item.Note, skipped)
		}
	}
	if diff := cmp.Diff([]string{"large", "unmeasured", "last user 1", "last user 2"}, deleted); diff != "" {
		t.Errorf("deleted (-want +got):\n%s", diff)
	}
}

func TestSmallItemsDelayNoEvictionUnlessTheyAddUp(t *testing.T) {
	t.Parallel()
	step := record.Step{Items: slices.Repeat([]record.Item{{ExpectedBytes: new(int64(20 << 10))}}, 100)}
	for need, want := range map[int64]bool{1 << 30: true, 100 << 20: false, garbage.Everything: false} {
		if got := skipsSmall(control.Target{Signal: engine.NodeFSAvailable, Urgency: control.Pressure, NeedBytes: need}, step); got != want {
			t.Errorf("2 MB are skipped for a need of %d bytes: %t, want %t", need, got, want)
		}
	}
}
