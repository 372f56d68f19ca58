package fix

import (
	"slices"
	"strings"
	"testing"
)

func TestRank(t *testing.T) {
	t.Parallel()
	step := func(command string, risk Risk, bytes int64) Step {
		return Step{Command: command, Risk: risk, Bytes: bytes}
	}
	for _, tc := range []struct {
		name     string
		notShort bool
		steps    []Step
		want     string
	}{
		{"what is safe is enough", false, []Step{step("prune", Safe, 100), step("logs", Lossy, 90), step("pod", Disruptive, 500), step("ask", Ask, 200)}, "prune"},
		{"it is not enough", false, []Step{step("prune", Safe, 99), step("pod", Disruptive, 500), step("ask", Ask, 200)}, "prune pod"},
		{"old logs gain more", false, []Step{step("prune", Safe, 100), step("logs", Lossy, 400)}, "prune logs"},
		{"no pod for a disk that is not short", true, []Step{step("pod", Disruptive, 500), step("ask", Ask, 200)}, "ask"},
		{"one pod, one question", false, []Step{step("a", Disruptive, 30), step("b", Disruptive, 40), step("c", Ask, 50), step("d", Ask, 60)}, "b d"},
		{"a trivial gain", false, []Step{step("prune", Safe, 10), {Command: "offer", Risk: Lossy, Bytes: 15, shared: Amount{Bytes: 10}}}, ""},
		{"the smallest makes way", false, []Step{step("a", Safe, 20), step("b", Lossy, 15), step("c", Lossy, 30), step("ask", Ask, 800)}, "a c ask"},
		{"another disk", false, []Step{{Device: "8:2", Command: "prune", Risk: Safe, Bytes: 500}}, ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			for range 2 {
				var got []string
				for _, s := range (Disk{Capacity: 1000, Available: 20, Enough: 120, Short: !tc.notShort}).Rank(tc.steps) {
					got = append(got, s.Command)
				}
				if strings.Join(got, " ") != tc.want {
					t.Errorf("got %q, want %q", got, tc.want)
				}
				slices.Reverse(tc.steps)
			}
		})
	}
}

func TestVacuum(t *testing.T) {
	t.Parallel()
	for files, want := range map[int]Journal{
		0:  {KeepBytes: 1 << 20},
		2:  {KeepBytes: 10 << 20, Amount: Amount{2 << 27, 2}},
		32: {KeepBytes: 163 << 20, Amount: Amount{31 << 27, 31}},
	} {
		if got := Vacuum(slices.Repeat([]int64{128 << 20}, files)); got != want {
			t.Errorf("%d files: got %+v, want %+v", files, got, want)
		}
	}
}
