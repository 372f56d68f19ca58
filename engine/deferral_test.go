package engine

import "testing"

func TestWhoseEvictionIsDeferred(t *testing.T) {
	t.Parallel()
	web, job, server := actor{Pod: named("web"), layer: always(10 * mib)}, Pod{UID: "writer", Owner: "Job writer"}, named("writer")
	low := actor{Pod: Pod{UID: "low", Priority: new(int32(-1))}, layer: always(10 * mib)}
	lower, starting := actor{Pod: Pod{UID: "lower", Priority: new(int32(-2))}, layer: low.layer}, actor{Pod: named("new"), measuredFrom: forever}
	daemon := Pod{UID: "writer", Owner: "DaemonSet writer", Pinned: true}
	fast, spike := steadily(50*mib, 100, forever), file(3*gib, 100, forever)
	with := func(pods ...actor) story { return story{room: 2 * gib, pods: pods} }
	returned := with(low, actor{Pod: job, layer: fast})
	returned.gone = []Departure{{UID: "earlier", Owner: job.Owner, At: start}}
	for name, tc := range map[string]struct {
		story
		// seconds is how long after it is chosen the victim may go.
		seconds int64
	}{
		"a Job behind a less important pod":       {with(low, actor{Pod: job, layer: fast}), 10},
		"behind three":                            {with(low, lower, starting, actor{Pod: job, layer: fast}), 25},
		"behind one that has not started":         {with(starting, actor{Pod: job, layer: fast}), 10},
		"a Job that the kubelet would take first": {with(web, actor{Pod: job, layer: fast}), 0},
		"a Job that has filled the disk before":   {returned, 0},
		"a server that goes on writing":           {with(low, actor{Pod: server, layer: fast}), 0},
		"one whose replacement is held":           {with(low, actor{Pod: daemon, layer: fast}), 10},
		"a file that the kubelet has not seen":    {with(web, actor{Pod: server, layer: spike}), 10},
		"the same without other pods":             {with(actor{Pod: server, layer: spike}), 0},
		"a file that takes half of the threshold": {with(web, actor{Pod: server, layer: file(7*gib+mib, 100, forever)}), 0},
		"a Job that is about to":                  {with(low, actor{Pod: job, layer: steadily(200*mib, 100, forever)}), 8},
		"old data beside a Job":                   {with(low, actor{Pod: server, layer: always(20 * gib)}, actor{Pod: Pod{UID: "job"}, layer: spike}), 10},
		"old data beside a pull":                  {story{room: 2 * gib, pods: []actor{low, {Pod: server, layer: always(20 * gib)}}, pull: spike}, 0},
		"data that stays":                         {with(web, actor{Pod: job, hostPath: fast}), 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n, d, _ := tc.play(t)
			chosen, seconds := int64(n.History[NodeFSAvailable].now().At.Sub(start).Seconds()), int64(0)
			for victim(d) == "writer" && d.Victim.Deferred && seconds < 60 {
				seconds++
				n.State, d = n.Sync(n.State, tc.input(n, chosen+seconds))
			}
			if victim(d) != "writer" || seconds != tc.seconds {
				t.Errorf("%s goes after %d s, want the writer after %d s", victim(d), seconds, tc.seconds)
			}
		})
	}
}

// Only deleting its containers frees the layers of a pod that has completed. Those of one that cleave has evicted are gone.
func TestAJobCompletesDuringAShortage(t *testing.T) {
	t.Parallel()
	for _, evicted := range []bool{false, true} {
		st := story{room: 8 * gib, pods: []actor{{Pod: named("web"), layer: always(gib)}, {Pod: Pod{UID: "job"}, layer: file(9*gib, 100, forever)}}}
		n, d, _ := st.play(t)
		in := st.input(n, 110)
		if in.Pods = in.Pods[:1]; evicted {
			n.State = n.Evicted(*d.Victim, in.Now).FreeingOf("job", NodeFSAvailable, 9*gib, 9*gib, in.Now)
		}
		if _, d = n.Sync(n.State, in); d.NoVictim != "AwaitFreed" || *d.NeedBytes > 0 == evicted {
			t.Errorf("evicted %t: %d bytes are to be deleted, and %s goes (%s)", evicted, *d.NeedBytes, victim(d), d.NoVictim)
		}
	}
}
