package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/pflag"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/api/gateway"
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

func TestTheReadingCommandsExist(t *testing.T) {
	t.Parallel()
	for _, name := range gateway.ReadingCommands() {
		if cmd, _, err := root().Find([]string{name}); err != nil || cmd.Name() != name {
			t.Errorf("%s: %v", name, err)
		}
	}
	for _, name := range []string{"prune", "install"} {
		cmd := debugPodCommand()
		cmd.SilenceUsage, cmd.SilenceErrors = true, true
		if cmd.SetArgs([]string{"--", name}); !strings.Contains(fmt.Sprint(cmd.ExecuteContext(t.Context())), "choose one of") {
			t.Errorf("the pod does not refuse %s", name)
		}
	}
}

// TestPruneKeepsWhatTheChartKeeps: a configuration that is missing or faulty is not one that keeps nothing.
func TestPruneKeepsWhatTheChartKeeps(t *testing.T) {
	t.Parallel()
	ofNode := config.Default()
	ofNode.Images.Keep = []string{"images.test/node:1"}
	for _, tc := range []struct {
		sent string
		runs bool
		kept string // empty for a refusal
	}{
		{"version: 1\nimages: {keep: ['images.test/chart:1']}", true, "images.test/chart:1 images.test/node:1"},
		{"version: 1\ntypo: 1", true, ""},
		{"", true, ""},
		{"", false, "images.test/node:1"},
	} {
		cfg, err := chartConfig([]byte(tc.sent), ofNode, tc.runs)
		if (err != nil) != (tc.kept == "") || err == nil && strings.Join(cfg.Images.Keep, " ") != tc.kept {
			t.Errorf("%+v: keeps %q, %v", tc, cfg.Images.Keep, err)
		}
	}
}
