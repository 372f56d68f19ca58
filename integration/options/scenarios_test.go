package options

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/runner"
	"github.com/cleave-cri/cleave/simulate"
)

// TestScenarios plays the scenario of each option on a real node and in the simulator. Without the
// option it has to fail in both.
func TestScenarios(t *testing.T) {
	o := runner.Options{Node: options(t), Against: &runner.Simulator{World: simulate.World, Panel: simulate.Panel}}
	for _, tc := range []struct{ name, option, without string }{
		{"keep", "keep: [model]", "images removed are model, expected old"},
		{"leftovers", "leftovers: true", "evicted are tenant, expected none"},
		{name: "log-size"},
		{name: "pull-room"}, // without the option, reclaim races the pull
	} {
		file := "../../docs/lab/" + tc.name + ".yaml"
		t.Run(tc.name+" on", func(t *testing.T) { testnode.Must(t, runner.Run(t.Context(), t.Output(), file, o)) })
		if tc.option == "" {
			continue
		}
		t.Run(tc.name+" off", func(t *testing.T) {
			text, err := os.ReadFile(file)
			testnode.Must(t, err)
			off := filepath.Join(t.TempDir(), "off.yaml")
			testnode.Must(t, os.WriteFile(off, []byte(strings.Replace(string(text), tc.option, "{}", 1)), 0o600))
			var out strings.Builder
			err = runner.Run(t.Context(), &out, off, o)
			t.Log(out.String())
			if !errors.Is(err, runner.ErrUnexpected) || strings.Count(out.String(), tc.without) != 2 {
				t.Errorf("want %q on the node and in the simulator: %v", tc.without, err)
			}
		})
	}
}
