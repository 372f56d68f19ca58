package install

import (
	"testing"

	"github.com/cleave-cri/cleave/internal/evict/admission"
)

func TestWhichShortageACopyWaitsFor(t *testing.T) {
	t.Parallel()
	const cost = 100 << 20
	for name, tc := range map[string]struct {
		rollback           bool
		available, missing int64
		waits              bool
	}{
		"an upgrade on a short disk":         {available: 5 << 30, missing: 1 << 30, waits: true},
		"a rollback on it":                   {rollback: true, available: 5 << 30, missing: 1 << 30},
		"a rollback would make it short":     {rollback: true, available: 5 << 30, missing: cost, waits: true},
		"a rollback would take what is left": {rollback: true, available: 150 << 20, missing: 5 << 30, waits: true},
	} {
		short := Copies{Rollback: tc.rollback}.preventedBy(admission.Pressure{{Available: tc.available, Cost: cost, Missing: tc.missing}})
		if waits := len(short) > 0; waits != tc.waits {
			t.Errorf("%s: it waits: %t", name, waits)
		}
	}
}
