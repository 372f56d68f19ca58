package main

import "testing"

// TestFuzzTimeUp: only the end of -fuzztime is excused, never a finding.
func TestFuzzTimeUp(t *testing.T) {
	t.Parallel()
	const (
		head = "fuzz: elapsed: 20s, execs: 9 (0/sec)\n--- FAIL: FuzzParse (20.04s)\n"
		tail = "FAIL\nexit status 1\nFAIL\tsample\t20.1s\n"
		kept = "    \n    Failing input written to testdata/fuzz/FuzzParse/0a1b\n"
	)
	for _, tc := range []struct {
		name, output string
		excused      bool
	}{
		{"the time is over", head + "    context deadline exceeded\n" + tail, true},
		{"the target reports a deadline", head + "    --- FAIL: FuzzParse (0.00s)\n        parse_test.go:9: context deadline exceeded\n" + kept + tail, false},
		{"a worker hangs", head + "    fuzzing process hung or terminated unexpectedly: exit status 2\n" + kept + tail, false},
		{"the package does not compile", "FAIL\tsample [build failed]\n", false},
	} {
		if got := fuzzTimeUp.MatchString(tc.output); got != tc.excused {
			t.Errorf("%s: excused is %t, want %t", tc.name, got, tc.excused)
		}
	}
}
