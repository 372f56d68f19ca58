package lab

import (
	"regexp"
	"strings"
	"testing"
)

// Commands that delete act on what the configuration names, so in a lab's shell it must name nothing
// of the machine, not even for a snapshotter that the lab does not have.
func TestShellStaysInTheLab(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	if out, code := l.run(t, "up", "--layout", "single", "--size", "128Mi"); code != 0 {
		t.Fatalf("up: %d: %s", code, out)
	}
	out, code := l.run(t, "shell", "--", "cleave", "config")
	paths := regexp.MustCompile(`(?m)^ *\w+: "?(?:unix://)?(/.*)`).FindAllStringSubmatch(out, -1)
	if code != 0 || len(paths) == 0 {
		t.Fatalf("config: %d: %s", code, out)
	}
	for _, path := range paths {
		if !strings.HasPrefix(path[1], l.tmp+"/") {
			t.Errorf("outside of the lab: %s", path[0])
		}
	}
}
