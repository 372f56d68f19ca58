package peaks

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

const web, backup = "Deployment shop/web", "CronJob shop/backup"

func minute(n uint64) time.Time { return start.Add(time.Duration(n) * time.Minute) }

func restarted(t *testing.T, s *Store, dir string) *Store {
	t.Helper()
	if err := s.Save(); err != nil {
		t.Fatal(err)
	}
	return open(t, dir)
}

func TestGrowth(t *testing.T) {
	t.Parallel()
	run := func(m, peak uint64) Use {
		return Use{Workload: backup, UID: fmt.Sprint(m / 20), Bytes: m % 20 * peak / 19 * mib}
	}
	for _, tc := range []struct {
		name string
		at   func(minute uint64) Use
		want bool
	}{
		{"a leak", func(m uint64) Use { return Use{Workload: web, Bytes: (1000 + m) * mib} }, true},
		{"a leak below an earlier pod's peak", func(m uint64) Use { return Use{Workload: web, UID: fmt.Sprint(m / 70), Bytes: m % 70 * mib} }, true},
		{"a cache that has filled", func(m uint64) Use { return Use{Workload: web, Bytes: min(m, 60) * mib} }, false},
		{"one late step", func(m uint64) Use { return Use{Workload: web, Bytes: (min(m, 5) + m/90*50) * mib} }, false},
		{"fills and empties", func(m uint64) Use { return Use{Workload: web, Bytes: m % 10 * 50 * mib} }, false},
		{"logs", func(m uint64) Use { return Use{Workload: web, Bytes: (m + 1) * mib, LogBytes: m * mib} }, false},
		{"equal runs", func(m uint64) Use { return run(m, 100) }, false},
		{"ever larger runs", func(m uint64) Use { return run(m, 100+m/20*10) }, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			s := open(t, dir)
			for m := range uint64(95) {
				s.Add([]Use{tc.at(m)}, minute(m))
			}
			s = restarted(t, s, dir)
			s.Add([]Use{tc.at(95)}, minute(95))
			if got := s.Usage()[tc.at(0).Workload]; got.Growing != tc.want {
				t.Errorf("%+v", got)
			}
		})
	}
}

// The time between two runs is not observed, and an eviction is noted after its pod has ended.
func TestDetailsOutlastARestart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := open(t, dir)
	for _, m := range []uint64{0, 1, 2, 600, 601} {
		s.Add([]Use{{Workload: backup, UID: fmt.Sprint(m / 600), EmptyDirs: map[string]uint64{"tmp": 700 - m}}, {Workload: web, UID: "w"}}, minute(m))
	}
	s.Add(nil, minute(602))
	s.noteEvictions([]string{"1", "other"})
	all := restarted(t, s, dir).Usage()
	if got := all[backup]; got.ObservedSeconds != 180 || got.EmptyDirs["tmp"] != 700 || !got.EvictedAt.Equal(minute(601)) || !all[web].EvictedAt.IsZero() {
		t.Errorf("%+v", all)
	}
}

// Without reclaim the API server is watched only now and then.
func TestSpecsComeAndGo(t *testing.T) {
	t.Parallel()
	const runner = "Runner ci/linux"
	s := newStore()
	for i, step := range []struct {
		use  Use
		name string
		want Verdict
	}{
		{Use{Workload: "Pod ci/a", UID: "a", SpecUnknown: true, Bytes: 9}, "Pod ci/a", Unknown},
		{Use{Workload: runner, UID: "a", RequestBytes: number(10)}, runner, Keep},
		{Use{Workload: "Pod ci/a", UID: "a", SpecUnknown: true}, runner, Keep},
		{Use{Workload: runner, UID: "b", SpecUnknown: true}, runner, Unknown},
	} {
		s.Add([]Use{step.use}, start.Add(time.Duration(i)*time.Second))
		if got := s.List(); len(got) != 1 || got[0].Name != step.name || got[0].PeakBytes != 9 || got[0].Suggest().Verdict != step.want {
			t.Errorf("step %d: %+v", i, got)
		}
	}
}

// Earlier releases have a record for each ReplicaSet and each Job, and no second file.
func TestVersionsOfAnEarlierReleaseAreMerged(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := open(t, dir)
	s.Add([]Use{
		{Workload: "ReplicaSet shop/web-7d4b9c8f6d", Bytes: 5}, {Workload: "ReplicaSet shop/web-56c8d7f9b", Bytes: 3}, {Workload: "ReplicaSet shop/web-canary", Bytes: 9},
		{Workload: fmt.Sprint("Job shop/backup-", start.Unix()/60), Bytes: 2}, {Workload: "Job shop/backup-1", Bytes: 7},
	}, start)
	if err := s.Save(); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(filepath.Join(dir, DetailFile)); err != nil {
		t.Fatal(err)
	}
	got := map[string]uint64{}
	for _, w := range open(t, dir).List() {
		got[w.Name] = w.PeakBytes
	}
	if diff := cmp.Diff(map[string]uint64{web: 5, "ReplicaSet shop/web-canary": 9, backup: 2, "Job shop/backup-1": 7}, got); diff != "" {
		t.Error(diff)
	}
}

func TestEndedPodsDisplaceNoCronJob(t *testing.T) {
	t.Parallel()
	s := newStore()
	s.Add([]Use{{Workload: backup, Bytes: 1}}, start)
	for m := range uint64(2 * maxWorkloads) {
		s.Add([]Use{{Workload: fmt.Sprint("Pod ci/", m)}}, minute(m))
	}
	if s.Usage()[backup].PeakBytes != 1 {
		t.Error("it is forgotten")
	}
}
