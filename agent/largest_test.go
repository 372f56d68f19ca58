package agent

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/agent/node"
)

// TestLargestAreApart: of folders inside each other one is named, the one that says most.
func TestLargestAreApart(t *testing.T) {
	t.Parallel()
	got := mostOf([]node.KnownUsage{
		{Path: "/var", Bytes: 100}, {Path: "/var/log/journal", Bytes: 60}, {Path: "/var/crash", Bytes: 35}, {Path: "/home", Bytes: 50}, {Path: "/home/a", Bytes: 20},
		{Path: "/swapfile", Bytes: 10},
	}, false)
	want := []node.KnownUsage{{Path: "/var/log/journal", Bytes: 60}, {Path: "/home", Bytes: 50}, {Path: "/var/crash", Bytes: 35}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
