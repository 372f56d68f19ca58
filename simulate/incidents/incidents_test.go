package incidents

import (
	"os"
	"strconv"
	"strings"
	"testing"
)

func number(t *testing.T, name string, otherwise int) int {
	t.Helper()
	text := os.Getenv(name)
	if text == "" {
		return otherwise
	}
	n, err := strconv.Atoi(text)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return n
}

// TestBenchIncidents plays many incidents and prints the outcomes.
func TestBenchIncidents(t *testing.T) {
	many := number(t, "CLEAVE_BENCH_INCIDENTS", 0)
	if many == 0 {
		t.Skip("CLEAVE_BENCH_INCIDENTS says how many")
	}
	if options := strings.Fields(os.Getenv("CLEAVE_BENCH_OPTIONS")); len(options) > 0 {
		benchOptions(t, uint64(number(t, "CLEAVE_BENCH_SEED", 1)), uint64(many), options)
		return
	}
	outcomes, err := Play(uint64(number(t, "CLEAVE_BENCH_SEED", 1)), many)
	if err != nil {
		t.Fatal(err)
	}
	for i := range outcomes {
		if o := &outcomes[i]; o.Worse() {
			t.Logf("worse: %d (%s: %s): the kubelet alone evicts %d, with cleave %d go: %s", o.Number, o.Incident.Platform, strings.Join(o.Incident.Kinds, ", "), o.Kubelet.Evicted, o.Cleave.Evicted, o.Why)
		}
	}
	Report(os.Stdout, outcomes)
}
