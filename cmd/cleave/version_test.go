package main

import (
	"strings"
	"testing"
)

// TestVersion: all ways to ask return the same version.
func TestVersion(t *testing.T) {
	t.Parallel()
	want, err := run(t, "version")
	if err != nil || !strings.HasPrefix(want, "cleave "+programVersion()+" go") {
		t.Fatalf("cleave version says %q, %v", want, err)
	}
	for _, flag := range []string{"--version", "-v"} {
		if got, err := run(t, flag); err != nil || got != want {
			t.Errorf("cleave %s says %q, %v; cleave version says %q", flag, got, err, want)
		}
	}
}

func TestWhichCommandsThePodForwards(t *testing.T) {
	t.Parallel()
	for typed, want := range map[string]bool{"": true, "plan": true, "prune --yes": true, "rollout --node a -- --mode=cri": false, "gateway": false, "version": false} {
		if got := isForTheNode(root(), strings.Fields(typed)); got != want {
			t.Errorf("cleave %s: got %t", typed, got)
		}
	}
}
