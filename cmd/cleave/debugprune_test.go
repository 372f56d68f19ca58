package main

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/pflag"

	"github.com/cleave-cri/cleave/agent/view/gateway"
)

// TestThePluginHasTheFlagsOfPrune: it answers --yes and --dry-run itself, and passes all others on.
func TestThePluginHasTheFlagsOfPrune(t *testing.T) {
	t.Parallel()
	want, got := map[string]string{}, map[string]string{"yes": "y", "dry-run": ""}
	pruneCommand().Flags().VisitAll(func(f *pflag.Flag) { want[f.Name] = f.Shorthand })
	gateway.PruneFlags().VisitAll(func(f *pflag.Flag) { got[f.Name] = f.Shorthand })
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("-cleave prune +gateway.PruneFlags:\n%s", diff)
	}
}
