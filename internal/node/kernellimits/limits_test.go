package kernellimits

import (
	"slices"
	"testing"
)

func TestKeys(t *testing.T) {
	t.Parallel()
	var near, usedUp []string
	for _, l := range keys("    0:    10 9/9 3/1000000 24000000/25000000\n 1000:   200 200/200 200/200 4000/20000\n") {
		if l.UsedUp() {
			usedUp = append(usedUp, l.Sysctl)
		} else if nearlyUsedUp(l) {
			near = append(near, l.Sysctl)
		}
	}
	if !slices.Equal(near, []string{"kernel.keys.root_maxbytes"}) || !slices.Equal(usedUp, []string{"kernel.keys.maxkeys"}) {
		t.Errorf("near: %v, used up: %v", near, usedUp)
	}
}
