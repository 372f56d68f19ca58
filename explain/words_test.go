package explain

import (
	"os"
	"regexp"
	"testing"

	"github.com/cleave-cri/cleave/engine"
)

func TestRounded(t *testing.T) {
	t.Parallel()
	const same = "nodefs.available < 10%, imagefs.available < 1Gi, nodefs.inodesFree < 91187284"
	for text, want := range map[string]string{
		"nodefs.available < 91187284 for 1m0s, imagefs.available < 20480001Ki": "nodefs.available < 87.0Mi for 1m0s, imagefs.available < 19.5Gi",
		same: same,
	} {
		if got := Rounded(text); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

// TestEachReasonHasWords fails when the engine spares pods for a reason that has no text here.
func TestEachReasonHasWords(t *testing.T) {
	t.Parallel()
	source, err := os.ReadFile("../internal/policy/reason.go")
	if err != nil {
		t.Fatal(err)
	}
	found := 0
	for _, m := range regexp.MustCompile(`Reason = "([^" ]+)"`).FindAllStringSubmatch(string(source), -1) { // the others are clauses
		found++
		if NoVictim(engine.Decision{NoVictim: m[1]}) == m[1] {
			t.Errorf("NoVictim has no words for %s", m[1])
		}
	}
	if found == 0 {
		t.Error("no reason found in the engine")
	}
}

func TestEachProtectionHasWords(t *testing.T) {
	t.Parallel()
	for _, why := range []engine.Bound{engine.CriticalPod, engine.WithinRequest, engine.HigherPriority, engine.DisruptionBudget, engine.SparedData, engine.FreesNothing, "too small to end the shortage", engine.OthersHoldMore} {
		if protection(why) == "" {
			t.Errorf("no words for %q", why)
		}
	}
}
