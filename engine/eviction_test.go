package engine

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestHowAVictimGoes(t *testing.T) {
	t.Parallel()
	const inPass, diverted, withPressure = "InPass", "Divert Hold InPass", "Divert Hold InPass WithPressure"
	const deferred = "Deferred "
	fast, flood := steadily(50*mib, 200, forever), steadily(3*gib, 200, forever)
	writer, bare := named("writer"), Pod{UID: "writer"}
	pinned, twin := Pod{UID: "writer", Owner: writer.Owner, Pinned: true}, Pod{UID: "twin", Owner: writer.Owner}
	with := func(pods ...actor) story { return story{room: 2 * gib, pods: pods} }
	after := func(owner string, ago time.Duration, st story) story {
		st.gone = []Departure{{UID: "earlier", Owner: owner, At: start.Add(-ago)}}
		return st
	}
	leaking := story{room: 100 * mib, pods: []actor{{Pod: pinned, layer: always(20 * gib).and(steadily(20*mib, 0, forever))}}}
	oneBad := with(actor{Pod: writer, layer: fast}, actor{Pod: twin})
	for name, tc := range map[string]struct {
		story
		want string
	}{
		"a pod that may run elsewhere":           {with(actor{Pod: writer, layer: fast}), diverted},
		"a pinned pod":                           {with(actor{Pod: pinned, layer: fast}), "Hold InPass"},
		"one that has leaked for days":           {leaking, inPass},
		"its second":                             {after(writer.Owner, 30*time.Minute, leaking), "Hold InPass"},
		"one file":                               {with(actor{Pod: bare, layer: file(3*gib, 200, forever)}), deferred + inPass},
		"it has no replacement":                  {with(actor{Pod: bare, layer: fast}), inPass},
		"the owner's second":                     {after(writer.Owner, 30*time.Minute, oneBad), deferred + withPressure},
		"soon after another owner's":             {after("other", 0, oneBad), deferred + withPressure},
		"long after another owner's":             {after("other", 30*time.Minute, oneBad), deferred + diverted},
		"a flood":                                {with(actor{Pod: bare, layer: flood}), ""},
		"a flood that has returned":              {after(writer.Owner, 0, with(actor{Pod: writer, layer: flood})), withPressure},
		"data that stays":                        {with(actor{Pod: writer, hostPath: fast}), "Divert Hold"},
		"that of a pinned pod":                   {with(actor{Pod: pinned, hostPath: fast}), "Hold"},
		"a disk that the kubelet does not watch": {story{room: -5 * gib, hard: "nodefs.inodesFree<1", pods: []actor{{Pod: bare, layer: fast}}}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, d, room := tc.play(t)
			if victim(d) != "writer" || room == -10*gib {
				t.Fatalf("%s is evicted with %d MiB of room: %s", victim(d), room/mib, d.NoVictim)
			}
			how := map[string]bool{"InPass": d.Victim.InPass, "WithPressure": d.Victim.WithPressure, "Divert": d.Victim.Divert, "Hold": d.Victim.HoldReplacement, "Deferred": d.Victim.Deferred}
			maps.DeleteFunc(how, func(_ string, set bool) bool { return !set })
			if got := strings.Join(slices.Sorted(maps.Keys(how)), " "); got != tc.want {
				t.Errorf("it goes %q, want %q", got, tc.want)
			}
		})
	}
}

// A pod that cleave evicts between two passes may leave the kubelet a shortage and only other pods to pick.
func TestAVictimThatTheKubeletPicksTooIsDeferred(t *testing.T) {
	t.Parallel()
	fast, slow, flood := steadily(50*mib, 200, forever), steadily(20*mib, 0, forever), steadily(3*gib, 200, forever)
	writer := Pod{UID: "writer"}
	small := actor{Pod: named("small"), layer: always(100 * mib)}
	with := func(room int64, pods ...actor) story { return story{room: room, pods: pods} }
	for name, tc := range map[string]struct {
		story
		want bool
	}{
		"it is first":                        {with(2*gib, small, actor{Pod: writer, layer: fast}), true},
		"another pod is first":               {with(2*gib, small, actor{Pod: important("writer"), layer: fast}), false},
		"there is no other pod":              {with(2*gib, actor{Pod: writer, layer: fast}), false},
		"it is first by a new volume":        {with(2*gib, small, actor{Pod: writer, emptyDir: fast}), false},
		"by a volume that the kubelet knows": {with(6*gib, small, actor{Pod: writer, emptyDir: slow}), true},
		"the disk is seconds from full":      {with(2*gib, small, actor{Pod: writer, layer: flood}), false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, d, _ := tc.play(t)
			if victim(d) != "writer" {
				t.Fatalf("the victim is %q: %s", victim(d), d.NoVictim)
			}
			if d.Victim.Deferred != tc.want {
				t.Errorf("Deferred is %t", d.Victim.Deferred)
			}
		})
	}
}

func TestWhoseReplacementIsHeld(t *testing.T) {
	t.Parallel()
	const period = 5 * time.Minute
	c := Config{Options: Cleave(), TransitionPeriod: period}
	for name, tc := range map[string]struct {
		gone Departure
		held bool
	}{
		"a pod that was diverted":               {Departure{Owner: "a", Repeats: 2}, false},
		"one that would be back at once":        {Departure{Owner: "a", Hold: true}, true},
		"its fifth, for no longer":              {Departure{Owner: "a", Hold: true, LeftData: true, Repeats: 4}, true},
		"another owner's":                       {Departure{Owner: "b", Hold: true}, false},
		"a pod without an owner":                {Departure{Hold: true}, false},
		"a pinned pod's first, saved by 0.1.0":  {Departure{Owner: "a", RetryAt: gib}, false},
		"a pinned pod's second, saved by 0.1.0": {Departure{Owner: "a", RetryAt: gib, Repeats: 1}, true},
		"data that stays, saved by 0.1.0":       {Departure{Owner: "a", RetryAt: gib, LeftData: true}, true},
	} {
		tc.gone.At = start
		s := State{Gone: []Departure{tc.gone}}
		if bar := c.TurnedAway(s, "a", start.Add(period-time.Second)); (bar != nil) != tc.held {
			t.Errorf("%s: %+v", name, bar)
		}
		if c.TurnedAway(s, "a", start.Add(period)) != nil || c.TurnedAway(s, "", start) != nil {
			t.Errorf("%s: a hold has no end, or no owner", name)
		}
	}
}

// The kubelet would evict other pods in the writer's place, so only the node has a limit.
func TestAReturningWriterIsEvictedUpToTheNodesLimit(t *testing.T) {
	t.Parallel()
	for earlier, want := range map[int]string{29: "writer", 30: "none"} {
		writer := named("writer")
		st := story{room: 2 * gib, seconds: 60, pods: []actor{{Pod: writer, hostPath: steadily(50*mib, 0, forever)}}}
		st.gone = slices.Repeat([]Departure{{Owner: writer.Owner, At: start}}, earlier)
		if _, d, _ := st.play(t); victim(d) != want {
			t.Errorf("after %d evictions %s is evicted (%s)", earlier, victim(d), d.NoVictim)
		}
	}
}
