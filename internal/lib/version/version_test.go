package version

import (
	"os"
	"runtime/debug"
	"strings"
	"testing"
)

func TestOf(t *testing.T) {
	t.Parallel()
	for module, want := range map[string]string{
		"v0.0.0-20270103094200-0123456789ab":         "+0123456789ab",
		"v0.1.1-0.20270103094200-0123456789ab+dirty": "+0123456789ab-dirty",
		"v0.1.0": "", "v0.2.0-rc.1": "", "(devel)": "", "": "",
	} {
		if got := of(&debug.BuildInfo{Main: debug.Module{Version: module}}); got != Release+want {
			t.Errorf("%q: got %q, want %q", module, got, Release+want)
		}
	}
}

func TestTheChartHasThisVersion(t *testing.T) {
	t.Parallel()
	chart, err := os.ReadFile("../../../deploy/Chart.yaml")
	if want := "\nversion: " + Release + "\nappVersion: " + Release + "\n"; err != nil || !strings.Contains(string(chart), want) {
		t.Errorf("%v; want in deploy/Chart.yaml:%s", err, want)
	}
}
