package fix

import (
	"slices"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/internal/assessment/finding"
)

func TestRank(t *testing.T) {
	t.Parallel()
	step := func(command string, risk finding.Risk, bytes int64) finding.Step {
		return finding.Step{Command: command, Risk: risk, Bytes: bytes}
	}
	for _, tc := range []struct {
		name     string
		notShort bool
		steps    []finding.Step
		want     string
	}{
		{"what is safe is enough", false, []finding.Step{step("prune", finding.Safe, 100), step("logs", finding.Lossy, 90), step("pod", finding.Disruptive, 500), step("ask", finding.Ask, 200)}, "prune"},
		{"it is not enough", false, []finding.Step{step("prune", finding.Safe, 99), step("pod", finding.Disruptive, 500), step("ask", finding.Ask, 200)}, "prune pod"},
		{"old logs gain more", false, []finding.Step{step("prune", finding.Safe, 100), step("logs", finding.Lossy, 400)}, "prune logs"},
		{"no pod for a disk that is not short", true, []finding.Step{step("pod", finding.Disruptive, 500), step("ask", finding.Ask, 200)}, "ask"},
		{"one pod, one question", false, []finding.Step{step("a", finding.Disruptive, 30), step("b", finding.Disruptive, 40), step("c", finding.Ask, 50), step("d", finding.Ask, 60)}, "b d"},
		{"a trivial gain", false, []finding.Step{step("prune", finding.Safe, 10), {Command: "offer", Risk: finding.Lossy, Bytes: 15, SharedBytes: 10}}, ""},
		{"the smallest makes way", false, []finding.Step{step("a", finding.Safe, 20), step("b", finding.Lossy, 15), step("c", finding.Lossy, 30), step("ask", finding.Ask, 800)}, "a c ask"},
		{"another disk", false, []finding.Step{{Device: "8:2", Command: "prune", Risk: finding.Safe, Bytes: 500}}, ""},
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
