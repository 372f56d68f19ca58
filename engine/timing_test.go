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
	const atOnce, inPass, diverted, withPressure = "", "InPass", "Divert InPass", "Divert InPass WithPressure"
	fast, flood := steadily(50*mib, 200, forever), steadily(3*gib, 200, forever)
	writer, bare := named("writer"), Pod{UID: "writer"}
	pinned, twin := Pod{UID: "writer", Owner: writer.Owner, Pinned: true}, Pod{UID: "twin", Owner: writer.Owner}
	daemon := Pod{UID: "writer", Owner: "DaemonSet writer", Pinned: true}
	with := func(pods ...actor) story { return story{room: 2 * gib, pods: pods} }
	after := func(owner string, ago time.Duration, st story) story {
		st.gone = []Departure{{UID: "earlier", Owner: owner, At: start.Add(-ago)}}
		return st
	}
	oneBad := with(actor{Pod: writer, layer: fast}, actor{Pod: twin})
	for name, tc := range map[string]struct {
		story
		want string
	}{
		"its replacement would fill the disk in a minute": {with(actor{Pod: writer, layer: fast}), diverted},
		"the same for a pinned pod":                       {with(actor{Pod: pinned, layer: fast}), inPass},
		"and for a DaemonSet's":                           {with(actor{Pod: daemon, layer: fast}), "Hold InPass"},
		"a DaemonSet's old leak":                          {story{room: 100 * mib, pods: []actor{{Pod: daemon, layer: always(20 * gib).and(steadily(mib, 0, forever))}}}, inPass},
		"it has leaked for days":                          {story{room: 100 * mib, pods: []actor{{Pod: writer, layer: always(20 * gib).and(steadily(mib, 0, forever))}}}, inPass},
		"it has no replacement":                           {with(actor{Pod: bare, layer: fast}), inPass},
		"one bad replica":                                 {oneBad, inPass},
		"all replicas":                                    {with(actor{Pod: writer, layer: fast}, actor{Pod: twin, layer: steadily(40*mib, 200, forever)}), diverted},
		"the owner's second":                              {after(writer.Owner, 30*time.Minute, oneBad), withPressure},
		"soon after another owner's":                      {after("other", 0, oneBad), withPressure},
		"long after another owner's":                      {after("other", 30*time.Minute, oneBad), inPass},
		"a pinned pod's second":                           {after(writer.Owner, 0, with(actor{Pod: pinned, layer: fast})), inPass},
		"the host goes on":                                {story{room: 2 * gib, pods: []actor{{Pod: writer, layer: file(1500*mib, 10, forever)}}, host: fast}, diverted},
		"a flood":                                         {with(actor{Pod: writer, layer: flood}), atOnce},
		"a flood that has returned":                       {after(writer.Owner, 0, with(actor{Pod: writer, layer: flood})), withPressure},
		"data that stays":                                 {with(actor{Pod: writer, hostPath: fast}), "Divert"},
		"a disk that the kubelet does not watch":          {story{room: -5 * gib, hard: "nodefs.inodesFree<1", pods: []actor{{Pod: writer, layer: fast}}}, atOnce},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, d, room := tc.play(t)
			if victim(d) != "writer" || room == -10*gib {
				t.Fatalf("%s is evicted with %d MiB of room: %s", victim(d), room/mib, d.NoVictim)
			}
			how := map[string]bool{"InPass": d.Victim.InPass, "WithPressure": d.Victim.WithPressure, "Divert": d.Victim.Divert, "Hold": d.Victim.HoldReplacement}
			maps.DeleteFunc(how, func(_ string, set bool) bool { return !set })
			if got := strings.Join(slices.Sorted(maps.Keys(how)), " "); got != tc.want {
				t.Errorf("it goes %q, want %q", got, tc.want)
			}
		})
	}
}

func TestWhoseReplacementIsHeld(t *testing.T) {
	t.Parallel()
	c := Config{Options: Cleave(), TransitionPeriod: 5 * time.Minute}
	for name, tc := range map[string]struct {
		Eviction
		times int
		want  time.Duration
	}{
		"no eviction":                    {},
		"a pod that can move":            {Eviction{Owner: "a"}, 3, 0},
		"one that is diverted":           {Eviction{Owner: "a", Divert: true, WithPressure: true}, 3, 0},
		"one that would be back at once": {Eviction{Owner: "a", HoldReplacement: true}, 1, 5 * time.Minute},
		"a pinned pod's first":           {Eviction{Owner: "a", RetryAt: gib}, 1, 0},
		"its second":                     {Eviction{Owner: "a", RetryAt: gib}, 2, 5 * time.Minute},
		"its third":                      {Eviction{Owner: "a", RetryAt: gib}, 3, 5 * time.Minute},
		"another owner's":                {Eviction{Owner: "b", RetryAt: gib}, 3, 0},
		"pods without an owner":          {Eviction{RetryAt: gib}, 3, 0},
	} {
		var s State
		for range tc.times {
			s = s.Evicted(tc.Eviction, start)
		}
		if bar := c.TurnedAway(s, "a", start); (bar != nil) != (tc.want > 0) || bar != nil && bar.Until.Sub(start) != tc.want {
			t.Errorf("%s: %+v, want %s", name, bar, tc.want)
		}
		if c.TurnedAway(s, "a", start.Add(tc.want)) != nil || c.TurnedAway(s, "", start) != nil {
			t.Errorf("%s: a hold has no end, or no owner", name)
		}
	}
}

// Each of its pods leaves more data. Only a hold or a taint makes that worth another eviction.
func TestAReturningWriterOfAHostPathIsNotEvictedAgainAndAgain(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		earlier int
		pinned  bool
		want    string
	}{{1, false, "writer"}, {2, false, "none"}, {2, true, "writer"}} {
		writer := Pod{UID: "writer", Owner: "owner", Pinned: tc.pinned}
		st := story{room: 2 * gib, seconds: 60, pods: []actor{{Pod: writer, hostPath: steadily(50*mib, 0, forever)}}}
		st.gone = slices.Repeat([]Departure{{Owner: writer.Owner, At: start}}, tc.earlier)
		if _, d, _ := st.play(t); victim(d) != tc.want {
			t.Errorf("%+v: %s is evicted (%s)", tc, victim(d), d.NoVictim)
		}
	}
}
