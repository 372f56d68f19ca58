package incidents

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/lab/need"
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

// TestPinnedCounts is the short form of the benchmark. Any change of the policy shows in it: judge the change by
// `make bench-incidents`, and then pin the new counts.
func TestPinnedCounts(t *testing.T) {
	if os.Getenv("CLEAVE_PINNED_INCIDENTS") == "" {
		t.Skip("too slow with the race detector: `make test` runs it without")
	}
	const few = 8
	type counts struct{ kubeletHarm, harm, daemonHarm, kubeletBystanders, bystanders, hurt, worse, stopped, needless int }
	for _, tc := range []struct {
		set  Set
		many int
		want counts
	}{
		{Plain, few, counts{kubeletHarm: 109982, harm: 104825, daemonHarm: 102646, kubeletBystanders: 13, bystanders: 12, hurt: 1, stopped: 1}},
		{Plain, 40, counts{kubeletHarm: 157120, harm: 111567, daemonHarm: 102646, kubeletBystanders: 108, bystanders: 20, hurt: 3, stopped: 9}},
		{Hard, 20, counts{kubeletHarm: 128089, harm: 107499, daemonHarm: 102646, kubeletBystanders: 60, bystanders: 53, hurt: 4, worse: 2, stopped: 1}},
	} {
		t.Run(fmt.Sprint(tc.many, " ", tc.set), func(t *testing.T) {
			if tc.many > few {
				need.Long(t)
			}
			outcomes, err := tc.set.Play(100, tc.many)
			if err != nil {
				t.Fatal(err)
			}
			s := Sum(outcomes)
			got := counts{int(s.Kubelet.Harm.Seconds()), int(s.Cleave.Harm.Seconds()), int(s.DaemonHarm.Seconds()), s.Kubelet.Bystanders, s.Cleave.Bystanders, s.Hurt, s.Worse, s.Stopped, s.Needless}
			if got != tc.want {
				t.Errorf("got %+v, want %+v", got, tc.want)
			}
		})
	}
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
	for _, set := range strings.Fields(os.Getenv("CLEAVE_BENCH_SETS")) {
		if Set(set) != Plain && Set(set) != Hard {
			t.Fatalf("there is no set %q, only %s and %s", set, Plain, Hard)
		}
		seed := uint64(number(t, "CLEAVE_BENCH_SEED", 1))
		outcomes := Set(set).First(seed, many)
		for i := range outcomes {
			outcomes[i].Incident.World.SpareNode = os.Getenv("CLEAVE_BENCH_SPARE") != ""
		}
		outcomes, err := playAll(seed, outcomes)
		if err != nil {
			t.Fatal(err)
		}
		for i := range outcomes {
			if o := &outcomes[i]; o.Worse() {
				t.Log("worse:", set, o)
			} else if o.Hurts() && Set(set) == Plain {
				t.Log("hurt:", set, o)
			}
		}
		Sum(outcomes).Report(os.Stdout, Set(set))
	}
}
