package random

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

// Fixed returns scenarios in which it is easy to do worse than the kubelet.
func Fixed() []Scenario {
	all := []Scenario{{
		Name: "old-leak", RoomMiB: 60, Wanted: want(endsOnly("leak"), ends("leak", 1), ready("shop", 1)),
		Workloads: []Workload{
			{Name: "leak", Kind: Deployment, Replicas: 1, OldMiB: 1600, Write: Write{MiB: 1, Seconds: 60}},
			{Name: "shop", Kind: Deployment, Replicas: 1, Arrives: 5, Place: EmptyDir, Write: Write{At: 10, MiB: 90, Seconds: 12}},
		},
	}, {
		Name: "rollout-that-fits", RoomMiB: 83, Wanted: want(endsOnly(), completes("agent")),
		Workloads: []Workload{{Name: "agent", Kind: DaemonSet, Replicas: 1, ImageMiB: 70, SlowRegistry: true, RollsOut: 3}},
	}, {
		Name: "job-one-bad-shard", RoomMiB: 150, Wanted: want(completes("shards")),
		Workloads: []Workload{{
			Name: "shards", Kind: Job, Replicas: 3, Arrives: 1, Shards: 9, WorkSeconds: 6, BackoffLimit: 6,
			Write: Write{At: 5, MiB: 450, Seconds: 30, Once: true},
		}},
	}, {
		Name: "many-grow-a-little", RoomMiB: 112, StatusAt: 32, Wanted: want(endsOnly("tenant"), grows("tenant")),
		Workloads: []Workload{{Name: "tenant", Kind: Deployment, Replicas: 8, Write: Write{At: 1, MiB: 16, Seconds: 40}}},
	}, {
		Name: "burst-of-pulls", RoomMiB: 126, ParallelPulls: true, Wanted: want(endsOnly(), ready("service", 6)),
		Workloads: several("service", 6, func(int) Workload { return Workload{Kind: Deployment, Arrives: 3, ImageMiB: 28} }),
	}, {
		// Four images fit. On a plain node all six pods run until the kubelet has evicted them.
		Name: "burst-of-pinned-pulls", RoomMiB: 126, ParallelPulls: true, Wanted: want(endsOnly(), ready("service", 4)),
		Workloads: several("service", 6, func(int) Workload {
			return Workload{Kind: Deployment, Pinned: true, MayWait: true, Arrives: 3, ImageMiB: 28}
		}),
	}, {
		Name: "journal", RoomMiB: 175, Wanted: want(evictionsName("journal", "chatty")),
		Workloads: []Workload{
			{Name: "shop", Kind: Deployment, Replicas: 1, Arrives: 1, Write: Write{At: 5, MiB: 75}},
			{Name: "chatty", Kind: Service, Place: Journal, Write: Write{At: 8, MiB: 200, Seconds: 45}},
		},
	}, {
		Name: "short-spikes", RoomMiB: 75, Wanted: want(endsOnly(), completes("pack")),
		Workloads: several("pack", 5, func(i int) Workload {
			return Workload{Kind: Job, Shards: 1, Arrives: 1 + 12*i, Place: EmptyDir, Write: Write{At: 9 + 12*i, MiB: 100, HoldSeconds: 3}}
		}),
	}, {
		Name: "urgent-pull-beside-hog", RoomMiB: 230, Wanted: want(endsOnly("scratch"), ends("scratch", 1), ready("pay", 1)),
		Workloads: []Workload{
			{Name: "scratch", Kind: Job, Replicas: 1, Shards: 1, Arrives: 1, WorkSeconds: 900, Write: Write{At: 5, MiB: 200}},
			{Name: "pay", Kind: Deployment, Replicas: 1, Arrives: 25, Priority: High, ImageMiB: 50},
		},
	}, {
		Name: "rollout-beside-spike", RoomMiB: 110, Wanted: want(endsOnly(), completes("agent"), completes("pack")),
		Workloads: []Workload{
			{Name: "agent", Kind: DaemonSet, Replicas: 1, ImageMiB: 75, SlowRegistry: true, RollsOut: 3},
			{Name: "pack", Kind: Job, Replicas: 1, Shards: 1, Arrives: 1, Place: EmptyDir, Write: Write{At: 20, MiB: 70, HoldSeconds: 3}},
		},
	}, {
		Name: "rollout-beside-hosts-spike", RoomMiB: 110, Wanted: want(endsOnly(), completes("agent")),
		Workloads: []Workload{
			{Name: "agent", Kind: DaemonSet, Replicas: 1, ImageMiB: 75, SlowRegistry: true, RollsOut: 3},
			{Name: "backup", Kind: Service, Write: Write{At: 19, MiB: 85, HoldSeconds: 4}},
		},
	}, {
		Name: "shards-that-do-not-fit", RoomMiB: 60, Wanted: want(endsOnly("render"), completes("render")),
		Workloads: []Workload{{Name: "render", Kind: Job, Replicas: 1, Arrives: 1, Shards: 4, WorkSeconds: 6, BackoffLimit: 6, ImageMiB: 300}},
	}, {
		Name: "image-fits-elsewhere", RoomMiB: 60, Wanted: want(endsOnly(), ready("model", 2)),
		Workloads: []Workload{
			{Name: "model-server", Kind: Deployment, Replicas: 2, Arrives: 3, ImageMiB: 200},
			{Name: "model-store", Kind: StatefulSet, Replicas: 1, Arrives: 30, ImageMiB: 200},
		},
	}}
	for i := range all {
		all[i].Phase = 2500 * time.Millisecond
		all[i].Workloads = append(all[i].Workloads,
			Workload{Name: "web", Kind: Deployment, Replicas: 1, OldMiB: 8},
			Workload{Name: "notes", Kind: Deployment, Replicas: 1, OldMiB: 1, Place: EmptyDir})
	}
	return all
}

// several are numbered workloads of one pod each.
func several(name string, count int, one func(int) Workload) (all []Workload) {
	for i := range count {
		w := one(i)
		w.Name, w.Replicas = fmt.Sprint(name, i+1), 1
		all = append(all, w)
	}
	return all
}

// A check returns what is wrong with a result; empty for nothing.
type check func(Result) string

func want(checks ...check) func(Result) []string {
	return func(r Result) (faults []string) {
		for _, c := range checks {
			if fault := c(r); fault != "" {
				faults = append(faults, fault)
			}
		}
		return faults
	}
}

// none objects to the workloads whose fate is bad.
func none(what string, bad func(Fate) bool) check {
	return func(r Result) string {
		if found := r.namesOf(bad); len(found) > 0 {
			return strings.Join(found, ", ") + " " + what
		}
		return ""
	}
}

func endsOnly(names ...string) check {
	return none("lost pods", func(f Fate) bool { return f.Ended > 0 && !slices.Contains(names, f.Name) })
}

func ends(name string, pods int) check {
	return none(fmt.Sprint("did not lose exactly ", pods), func(f Fate) bool { return f.Name == name && f.Ended != pods })
}

func completes(prefix string) check {
	return none("did not complete", func(f Fate) bool { return strings.HasPrefix(f.Name, prefix) && !f.Settled })
}

func ready(prefix string, least int) check {
	return func(r Result) string {
		if n := len(r.namesOf(func(f Fate) bool { return strings.HasPrefix(f.Name, prefix) && f.Settled })); n < least {
			return fmt.Sprintf("%d of %s ready, want %d", n, prefix, least)
		}
		return ""
	}
}

// grows wants the status to name a workload as what grows.
func grows(name string) check {
	return func(r Result) string {
		if regexp.MustCompile(`(?m)^GROWS .*` + name).MatchString(r.Status) {
			return ""
		}
		return "GROWS does not name " + name
	}
}

// evictionsName wants the event of each eviction to have one of some words.
func evictionsName(words ...string) check {
	return func(r Result) string {
		for _, e := range r.Events {
			if e.Reason == "Evicted" && !slices.ContainsFunc(words, func(word string) bool { return strings.Contains(e.Message, word) }) {
				return "an eviction's event does not name " + strings.Join(words, " or ")
			}
		}
		return ""
	}
}
