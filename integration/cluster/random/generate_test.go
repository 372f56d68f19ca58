package random

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestGenerateDependsOnSeedAndNumberAlone(t *testing.T) {
	t.Parallel()
	first := Generate(1, 2)
	for _, other := range []Scenario{Generate(1, 3), Generate(2, 2), Generate(2, 1)} {
		if slices.Equal(first.Workloads, other.Workloads) {
			t.Errorf("two scenarios have the workloads %+v", other.Workloads)
		}
	}
	if diff := cmp.Diff(first, Generate(1, 2)); diff != "" {
		t.Errorf("the same seed and number (-first +second):\n%s", diff)
	}
}

// demandMiB is the room that a scenario takes if nothing stops it.
func demandMiB(s Scenario) int {
	return sum(s.Workloads, func(w Workload) int {
		if w.Write.Once {
			return w.Write.MiB
		}
		return w.ImageMiB + w.Write.MiB*max(w.Replicas, 1)
	})
}

func TestFortyScenariosCoverAllDimensions(t *testing.T) {
	t.Parallel()
	has := func(match func(Workload) bool) func(Scenario) bool {
		return func(s Scenario) bool { return slices.ContainsFunc(s.Workloads, match) }
	}
	pulls := has(func(w Workload) bool { return w.ImageMiB > 0 })
	dimensions := map[string]func(Scenario) bool{
		"near the line":     func(s Scenario) bool { return s.RoomMiB < DiskMiB/50 },
		"far from the line": func(s Scenario) bool { return s.RoomMiB > DiskMiB/20 },
		"fits":              func(s Scenario) bool { return demandMiB(s) < s.RoomMiB },
		"does not fit":      func(s Scenario) bool { return demandMiB(s) > s.RoomMiB },
		"serial pulls":      func(s Scenario) bool { return pulls(s) && !s.ParallelPulls },
		"parallel pulls":    func(s Scenario) bool { return pulls(s) && s.ParallelPulls },
		"no spare node":     func(s Scenario) bool { return s.NoSpare },
		"soft threshold":    func(s Scenario) bool { return s.Soft },
		"second disk":       func(s Scenario) bool { return s.SecondDisk },
		"rollout":           has(func(w Workload) bool { return w.RollsOut > 0 }),
		"within a request":  has(func(w Workload) bool { return w.Write.MiB > 0 && w.RequestMiB > w.OldMiB+w.Write.MiB }),
		"above a request":   has(func(w Workload) bool { return w.RequestMiB > 0 && w.RequestMiB < w.Write.MiB }),
		"low priority":      has(func(w Workload) bool { return w.Priority == Low }),
		"high priority":     has(func(w Workload) bool { return w.Priority == High }),
		"budget":            has(func(w Workload) bool { return w.Budget == "0" }),
		"no protection":     has(func(w Workload) bool { return w.Budget == "" && w.Priority == "" && w.RequestMiB == 0 }),
		"old data":          has(func(w Workload) bool { return w.OldMiB > 100 }),
		"spike":             has(func(w Workload) bool { return w.Write.HoldSeconds > 0 }),
		"returning writer":  has(func(w Workload) bool { return w.Write.MiB > 50 && w.Write.HoldSeconds == 0 && !w.Write.Once }),
		"one bad shard":     has(func(w Workload) bool { return w.Write.Once && w.Shards > 1 }),
		"one bad replica":   has(func(w Workload) bool { return w.Write.Once && w.Kind != Job && w.Replicas > 1 }),
		"lasting data":      has(func(w Workload) bool { return w.Exempt() || w.Kind == Service }),
	}
	for _, kind := range []Kind{Deployment, StatefulSet, DaemonSet, Job} {
		dimensions[string(kind)+" that writes"] = has(func(w Workload) bool { return w.Kind == kind && w.Write.MiB > 0 })
		dimensions[string(kind)+" as a bystander"] = has(func(w Workload) bool { return w.Kind == kind && w.Bystander() })
	}
	for seed := 1; seed <= 3; seed++ {
		for name, covers := range dimensions {
			if !slices.ContainsFunc(forty(seed), covers) {
				t.Errorf("seed %d has no scenario for %q", seed, name)
			}
		}
	}
}

func forty(seed int) (all []Scenario) {
	for n := range 40 {
		all = append(all, Generate(seed, n+1))
	}
	return all
}

func TestScenariosCanBePlayed(t *testing.T) {
	t.Parallel()
	var all []Scenario
	for seed := range 100 {
		all = append(all, forty(seed+1)...)
	}
	for _, s := range all {
		for what, bad := range map[string]bool{
			"has no bystander":             !slices.ContainsFunc(s.Workloads, Workload.Bystander),
			"fills the disk completely":    demandMiB(s) > s.RoomMiB+DiskMiB/10,
			"has too much old data":        s.RoomMiB+sum(s.Workloads, func(w Workload) int { return w.OldMiB * w.Replicas }) > DiskMiB*6/10,
			"requests too much":            sum(s.Workloads, func(w Workload) int { return w.RequestMiB * w.Replicas }) > DiskMiB*8/10,
			"has old data that comes late": slices.ContainsFunc(s.Workloads, func(w Workload) bool { return w.OldMiB > 0 && w.Arrives > 0 }),
		} {
			if bad {
				t.Errorf("%s %s: %+v", s.Name, what, s)
			}
		}
	}
}
