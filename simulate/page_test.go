package simulate

import (
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/sim"
)

func TestTheKubeletActsOnlyIfItsCallPasses(t *testing.T) {
	t.Parallel()
	for answer, acts := range map[control.Answer]bool{control.Relieved: false, control.Deferred: false, control.Unable: true, control.TimedOut: true} {
		got := sentence([]sim.Event{{What: sim.KubeletWaited, Rule: string(answer), Detail: "5s"}})
		if strings.Contains(got, "acts itself") != acts {
			t.Errorf("%s: %s", answer, got)
		}
	}
}
