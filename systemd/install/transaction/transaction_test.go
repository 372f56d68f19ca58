package transaction

import (
	"strings"
	"testing"
)

func TestRemaining(t *testing.T) {
	t.Parallel()
	step := func(name string) Step {
		return Step{Do: []Action{{Verb: "+" + name}}, Undo: []Action{{Verb: "-" + name}}}
	}
	record := Record{Steps: []Step{step("a"), step("b"), step("c")}}.Keep([]Step{step("kept")}, nil)
	for _, tc := range []struct{ states, resume, revert string }{
		{"+...", "+a +b +c", ""},
		{"++>.", "+b +c", "-a -b"},
		{"++++", "", "-a -b -c"},
		{"++<-", "-a +b -b +c", "-a -b"},
	} {
		for revert, want := range map[bool]string{false: tc.resume, true: tc.revert} {
			var got []string
			for _, s := range (&Transaction{record: record, states: []state(tc.states)}).Remaining(revert) {
				got = append(got, s.Do[0].Verb)
			}
			if strings.Join(got, " ") != want {
				t.Errorf("%s, revert %t: got %q, want %q", tc.states, revert, got, want)
			}
		}
	}
}
