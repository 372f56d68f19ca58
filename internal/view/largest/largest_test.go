package largest

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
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

// TestManyClaimsAreOneLine, and what is left of "no owner" has none of their folders.
func TestManyClaimsAreOneLine(t *testing.T) {
	t.Parallel()
	roots := []node.KnownUsage{{Path: "/data/pvc-1_a_b", Bytes: 30}, {Path: "/data/pvc-2_a_c", Bytes: 20}, {Path: "/data/pvc-3_a_d", Bytes: 20}}
	all := append([]node.KnownUsage{{Path: "/data", Bytes: 80}, {Path: "/data/old", Bytes: 7}}, roots...)
	got := divided(node.Holder{Name: node.HolderNone, Bytes: 85}, knownParts(view.Disk{}, knownRoots(node.Host{Root: t.TempDir()}, roots), all, false))
	if len(got) != 2 || got[0].Name != "3 claims" || got[0].Bytes != 70 || !got[0].Data.Keep {
		t.Fatalf("%+v", got)
	}
	if diff := cmp.Diff(node.Holder{Name: node.HolderNone, Bytes: 15, Largest: []node.KnownUsage{{Path: "/data/old", Bytes: 7}}}, got[1].Holder); diff != "" {
		t.Errorf("the rest (-want +got):\n%s", diff)
	}
}
