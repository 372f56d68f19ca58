package rollout

import (
	"io"
	"path/filepath"
	"testing"

	"github.com/cleave-cri/cleave/internal/api/gateway"
)

func TestReportSaysWhetherADaemonIsExpected(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		state                          gateway.State
		installed, uninstall, expected bool
	}{
		"before the install": {state: gateway.Queued},
		"before an upgrade":  {state: gateway.Queued, installed: true, expected: true},
		"installed by hand":  {state: gateway.Unmanaged, expected: true},
		"in an uninstall":    {state: gateway.Changing, installed: true, uninstall: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			if tc.installed {
				if err := (version{specFile: []byte("{}")}).write(filepath.Join(dir, current)); err != nil {
					t.Fatal(err)
				}
			}
			r := reporter{Options: Options{State: filepath.Join(dir, "node.json"), Spec: Spec{Uninstall: tc.uninstall}}, dir: dir, out: io.Discard}
			r.report(t.Context(), gateway.Rollout{State: tc.state})
			var got gateway.Rollout
			if err := readJSON(r.State, &got); err != nil || got.NoDaemon == tc.expected {
				t.Errorf("it reports %+v (%v)", got, err)
			}
		})
	}
}
