package random

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

func TestCompare(t *testing.T) {
	t.Parallel()
	found := func(how string) []Finding { return []Finding{{How: how}} }
	for _, tc := range []struct {
		name          string
		got, plain    Fate
		worse, exempt []Finding
	}{
		{name: "the same harm", got: Fate{Ended: 1, Lost: 1, Failed: true}, plain: Fate{Ended: 1, Lost: 1, Failed: true}},
		{name: "better", plain: Fate{Ended: 1, NotReady: time.Minute}},
		{name: "within the tolerance", got: Fate{NotReady: Tolerance, Took: Tolerance}},
		{name: "one more pod, despite a gain", got: Fate{Ended: 2}, plain: Fate{Ended: 1, NotReady: time.Minute}, worse: found("pods ended 2 > 1")},
		{name: "a failed Job", got: Fate{Lost: 1, Failed: true}, worse: found("attempts lost 1 > 0, failed")},
		{name: "not ready", got: Fate{NotReady: 16 * time.Second}, worse: found("not ready 16 > 0 s")},
		{name: "one that may wait does", got: Fate{Workload: Workload{MayWait: true}, NotReady: Window}},
		{name: "or is merely late", got: Fate{Workload: Workload{MayWait: true}, NotReady: 16 * time.Second, Settled: true}, worse: found("not ready 16 > 0 s")},
		{name: "stalled", got: Fate{Took: Window}, plain: Fate{Took: time.Minute}, worse: found("incomplete 90 > 60 s")},
		{name: "hostPath writer", got: Fate{Workload: Workload{Place: HostPath, Write: Write{MiB: 1}}, Ended: 1}, exempt: found("pods ended 1 > 0")},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			worse, exempt := Compare(Result{Fates: []Fate{tc.got}}, Result{Fates: []Fate{tc.plain}})
			if diff := cmp.Diff([][]Finding{tc.worse, tc.exempt}, [][]Finding{worse, exempt}); diff != "" {
				t.Errorf("worse and exempt (-want +got):\n%s", diff)
			}
		})
	}
}

func TestWhomThePromiseCovers(t *testing.T) {
	t.Parallel()
	ended := func(cause, bystander int) Result {
		return Result{Fates: []Fate{
			{Workload: Workload{Name: "cause", Write: Write{MiB: 1}}, Ended: cause},
			{Workload: Workload{Name: "bystander"}, Ended: bystander},
		}}
	}
	idle := ended(0, 1)
	idle.Idle = true
	for _, tc := range []struct {
		name       string
		got, plain Result
		worse      []string
	}{
		{"the plain node evicts a bystander in the cause's place", ended(1, 0), ended(0, 1), nil},
		{"the plain node evicts no other pod", ended(2, 0), ended(1, 0), []string{"cause"}},
		{"the bystander goes on both nodes", ended(1, 1), ended(0, 1), []string{"cause"}},
		{"a bystander goes in the cause's place", ended(0, 1), ended(1, 0), []string{"bystander"}},
		{"cleave has done nothing", idle, ended(0, 0), nil},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			var names []string
			worse, _ := Compare(tc.got, tc.plain)
			for _, f := range worse {
				names = append(names, f.Workload)
			}
			if !slices.Equal(names, tc.worse) {
				t.Errorf("worse are %v, want %v", names, tc.worse)
			}
		})
	}
}

func TestAgainGoesByWorkload(t *testing.T) {
	t.Parallel()
	got := Again([]Finding{{"a", "failed"}, {"b", "failed"}}, []Finding{{"b", "late"}, {"c", "failed"}})
	if want := []Finding{{"b", "late"}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestEachFixedScenarioObjectsToAnEmptiedNode(t *testing.T) {
	t.Parallel()
	for _, s := range Fixed() {
		r := Result{Events: []Event{{"Evicted", "the disk is short"}}}
		for _, w := range s.Workloads {
			r.Fates = append(r.Fates, Fate{Workload: w, Ended: 1})
		}
		if len(s.Wanted(r)) == 0 {
			t.Errorf("%s accepts it", s.Name)
		}
	}
}

func TestTableTellsBystandersFromWriters(t *testing.T) {
	t.Parallel()
	writer := Workload{Write: Write{MiB: 1}}
	pair := Pair{
		Got:   Result{Fates: []Fate{{}, {Workload: writer, Ended: 2}}},
		Plain: Result{Fates: []Fate{{Ended: 3}, {Workload: writer, Ended: 1}}, Pressure: time.Minute},
	}
	table := strings.Join(strings.Fields(Table([]Column{{Pairs: []Pair{pair, pair}}})), " ")
	for _, want := range []string{"worse, but not covered 2 ", "pods ended 4 (8) of bystanders 0 (6)", "seconds of DiskPressure 0 (120)"} {
		if !strings.Contains(table, want) {
			t.Errorf("no %q in: %s", want, table)
		}
	}
}
