package bin

import (
	"fmt"
	"testing"
	"time"
)

func TestTheRestOfABuildIsEstimated(t *testing.T) {
	t.Parallel()
	o := &buildOutput{sizes: map[string]int64{"a": 100, "b/c": 300}}
	for _, step := range [][2]string{
		{"a warning\n", "still building"},
		{"a\n", "25 % compiled, about 1m30s left at this speed"},
		{"b/c\n", "linking"},
	} {
		fmt.Fprint(o, step[0])
		if got := o.state(30 * time.Second); got != step[1] {
			t.Errorf("after %q: got %q, want %q", step[0], got, step[1])
		}
	}
	if got := string(o.messages()); got != "a warning" {
		t.Errorf("the messages are %q", got)
	}
}
