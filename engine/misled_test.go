package engine

import (
	"cmp"
	"testing"
	"time"
)

// want is the victim, or why there is none.
func TestOnlyAMistakeOfALaggingKubeletIsCorrected(t *testing.T) {
	t.Parallel()
	idle := actor{Pod: named("idle"), layer: always(500 * mib)}
	fast := actor{Pod: named("writer"), layer: steadily(50*mib, 200, forever)}
	limited := request("writer", "1Gi")
	limited.Containers[0].Limits = limited.Containers[0].Requests
	tiny := actor{Pod: Pod{UID: "tiny", Priority: new(int32(-1))}, layer: always(40 * mib)}
	with := func(pods ...actor) story { return story{room: 2 * gib, seconds: 260, pods: pods} }
	for name, tc := range map[string]struct {
		story
		want string
	}{
		"a writer that the kubelet has not measured": {with(idle, fast), "writer"},
		"one that it has":                        {story{room: 2 * gib, pods: []actor{idle, {Pod: fast.Pod, layer: steadily(10*mib, 100, forever)}}}, LeftToKubelet},
		"one that was the largest before":        {with(idle, actor{Pod: fast.Pod, layer: always(gib).and(fast.layer)}), LeftToKubelet},
		"one that was not":                       {with(idle, actor{Pod: fast.Pod, layer: always(400 * mib).and(fast.layer)}), "writer"},
		"one that is alone":                      {with(fast), LeftToKubelet},
		"one that goes first for its priority":   {with(actor{Pod: important("idle"), layer: idle.layer}, fast), LeftToKubelet},
		"one that has just outgrown its request": {with(idle, actor{Pod: request("writer", "1Gi"), layer: always(900 * mib).and(fast.layer)}), "writer"},
		"an old leak that goes either way":       {with(actor{Pod: named("leak"), layer: always(20 * gib)}, idle, fast), LeftToKubelet},
		"a first pod that goes either way":       {story{room: 2 * gib, seconds: 248, pods: []actor{tiny, idle, fast}}, LeftToKubelet},
		"one that frees enough":                  {with(actor{Pod: tiny.Pod, layer: always(5 * gib)}, idle, fast), LeftToKubelet},
		"data that stays":                        {with(idle, actor{Pod: fast.Pod, hostPath: fast.layer}), LeftToKubelet},
		"a disk that is full in two seconds":     {story{room: 50 * gib, seconds: 208, pods: []actor{idle, {Pod: fast.Pod, layer: steadily(7*gib, 200, forever)}}}, "Forecast"},
		"a disk without a threshold":             {story{room: -7 * gib, hard: "nodefs.inodesFree<5%", seconds: 260, pods: []actor{idle, fast}}, "Forecast"},
		"less growth than makes a cause":         {story{room: 100 * mib, seconds: 240, pods: []actor{{Pod: idle.Pod, layer: always(8 << 10)}, {Pod: fast.Pod, layer: steadily(4*mib, 200, forever)}}}, "writer"},
		"a new file, and then the host":          {story{room: 5 * gib, seconds: 260, pods: []actor{idle, {Pod: named("large"), layer: file(800*mib, 200, forever)}}, host: file(4500*mib, 225, forever)}, "large"},
		"the same if all pods have to go":        {story{room: 5 * gib, seconds: 260, pods: []actor{idle, {Pod: named("large"), layer: file(800*mib, 200, forever)}}, host: file(9*gib, 225, forever)}, "large"},
		"a pod that has just deleted its files": {
			story{room: gib, seconds: 260, pods: []actor{{Pod: named("large"), layer: always(2 * gib)}, {Pod: named("tidy"), layer: file(8*gib, 0, 200)}}, host: file(9500*mib, 210, forever)}, "large",
		},
		"small idle pods, and the host":              {story{room: mib, pods: []actor{{Pod: idle.Pod, layer: always(20 * mib)}, {Pod: named("other"), layer: always(10 * mib)}}, host: file(5*mib, 200, forever)}, LeftToKubelet},
		"two replicas that grow slowly":              {story{room: 2 * gib, pods: []actor{{Pod: named("a"), layer: steadily(4*mib, 0, forever)}, {Pod: named("b"), layer: steadily(4*mib, 2, forever)}}}, LeftToKubelet},
		"two that grow fast":                         {with(idle, fast, actor{Pod: named("twin"), layer: steadily(49*mib, 200, forever)}), "writer"},
		"logs, which the kubelet measures each time": {with(idle, actor{Pod: fast.Pod, logs: fast.layer}), LeftToKubelet},
		"a spike": {with(idle, actor{Pod: fast.Pod, layer: file(3*gib, 200, 204)}), ""},
		"one above its limit, beside a larger pod":     {with(actor{Pod: idle.Pod, layer: always(20 * gib)}, actor{Pod: limited, layer: fast.layer}), "writer"},
		"an old layer that the kubelet does not count": {with(idle, actor{Pod: fast.Pod, layer: fast.layer, ended: always(gib)}), "writer"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			tc.lag = 90 * time.Second
			_, d, _ := tc.play(t)
			if got := cmp.Or(cmp.Or(d.Victim, &Eviction{}).UID, d.NoVictim); got != tc.want {
				t.Errorf("%q, want %q: %+v", got, tc.want, d.Disks)
			}
		})
	}
}

// The history is thinned out, and that must not stretch the lag, whenever the writer begins.
func TestAWriterOlderThanTheLagIsLeftToTheKubelet(t *testing.T) {
	t.Parallel()
	idle := actor{Pod: named("idle"), layer: always(mib)}
	for age, want := range map[int64]string{80: "writer", 100: LeftToKubelet} {
		for begin := int64(100); begin < 180; begin += 7 {
			writer := actor{Pod: named("writer"), layer: steadily(16*mib, begin, forever)}
			_, d, _ := story{room: age * 16 * mib, lag: 90 * time.Second, seconds: 300, pods: []actor{idle, writer}}.play(t)
			if got := cmp.Or(cmp.Or(d.Victim, &Eviction{}).UID, d.NoVictim); got != want {
				t.Errorf("a writer from second %d that fills the disk in %d s: %q, want %q", begin, age, got, want)
			}
		}
	}
}

// The kubelet would evict idle pods for each writer that cleave leaves to it.
func TestEvictionsInTheKubeletsPlaceHaveNoLimit(t *testing.T) {
	t.Parallel()
	writer, s := named("writer"), State{}
	for range 40 {
		s = s.Evicted(Eviction{UID: "earlier", Owner: writer.Owner}, start)
	}
	for lag, want := range map[time.Duration]bool{0: true, time.Minute: false} {
		c := Config{Options: Cleave(), TransitionPeriod: time.Minute, KubeletLag: lag}
		if barred := c.nodeLimit(s, writer.UID, writer.Owner) != nil; barred != want {
			t.Errorf("with a lag of %s: barred %t", lag, barred)
		}
	}
}
