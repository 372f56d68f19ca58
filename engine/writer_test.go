package engine

import (
	"cmp"
	"fmt"
	"testing"
	"time"
)

// curve is how much has been written at a second of a story.
type curve func(second int64) int64

func (a curve) at(second int64) int64 {
	if a == nil {
		return 0
	}
	return a(second)
}

func (a curve) and(b curve) curve { return func(s int64) int64 { return a(s) + b(s) } }

func always(size int64) curve { return func(int64) int64 { return size } }

// steadily writes at a rate from one second to another.
func steadily(rate, from, until int64) curve {
	return func(s int64) int64 { return rate * max(0, min(s, until)-from) }
}

// file is written at once, and deleted at another second.
func file(size, from, until int64) curve {
	return func(s int64) int64 {
		if s < from || s >= until {
			return 0
		}
		return size
	}
}

const forever = 1 << 30

// actor is a pod of a story. Its figures are late by some seconds, and are missing before measuredFrom.
type actor struct {
	Pod
	layer, logs, hostPath, ended curve
	// off is the error of its layer's figure.
	off                curve
	late, measuredFrom int64
	// every is how many seconds apart it is measured, if not each second.
	every int64
}

// story is a disk of 100 GiB with a threshold of 10 GiB, on which the margin is 2 GiB. room is what is available
// above the threshold at second 0.
type story struct {
	room       int64
	pods       []actor
	host, pull curve
	// seconds is how long it lasts, 400 by default; passes are step seconds apart, 1 by default.
	seconds, step int64
	hard          string
}

func (st story) input(n *node, second int64) Input {
	used := func(s int64) (sum int64) {
		for _, p := range st.pods {
			sum += p.layer.at(s) + p.logs.at(s) + p.hostPath.at(s) + p.ended.at(s)
		}
		return sum + st.host.at(s)
	}
	in := Input{Now: start.Add(time.Duration(second) * time.Second), Layout: &n.layout}
	in.Summary = &Summary{NodeFS: disk(max(0, 10*gib+st.room+used(0)-used(second)-st.pull.at(second)))}
	unattributed := used(second)
	for _, p := range st.pods {
		if in.Pods = append(in.Pods, p.Pod); second < p.measuredFrom {
			continue
		}
		at := max(0, second-p.late)
		at -= at % max(1, p.every)
		stats := usage(p.UID, p.layer.at(at)+p.off.at(at))
		if p.logs != nil {
			stats.Containers[0].Logs = &FSStats{UsedBytes: bytes(p.logs.at(at))}
		}
		if p.every > 0 {
			stats.Containers[0].RootFS.Time = start.Add(time.Duration(at) * time.Second)
		}
		stats.Volumes = []VolumeStats{
			{Name: LastingData(NodeFSAvailable, Single), FSStats: FSStats{UsedBytes: bytes(p.hostPath.at(at))}},
			{Name: EndedLayers, FSStats: FSStats{UsedBytes: bytes(p.ended.at(at))}},
		}
		in.Summary.Pods, unattributed = append(in.Summary.Pods, stats), unattributed-p.layer.at(at)-p.off.at(at)-p.logs.at(at)-p.hostPath.at(at)-p.ended.at(at)
	}
	in.Unattributed = []Unattributed{{Signal: NodeFSAvailable, Bytes: unattributed}}
	return in
}

// play returns the node, the first decision with a victim or else the last one, and the room that was left then.
func (st story) play(t *testing.T) (n *node, d Decision, room int64) {
	t.Helper()
	n = newNode(t, cmp.Or(st.hard, "nodefs.available<10Gi"))
	n.Options, n.HoldFloor = Cleave(), 1
	for second := int64(0); second < cmp.Or(st.seconds, 400) && d.Victim == nil; second += cmp.Or(st.step, 1) {
		in := st.input(n, second)
		n.State, d = n.Sync(n.State, in)
		room = in.Summary.Observe()[NodeFSAvailable].Available - 10*gib
	}
	return n, d, room
}

func named(uid string) Pod { return Pod{UID: uid, Owner: "ReplicaSet " + uid} }

func important(uid string) Pod { return Pod{UID: uid, Priority: new(int32(1000))} }

// On a busy node a pod is measured only every 10 s. Meanwhile its writes have no owner.
func TestAWriterIsStoppedBetweenItsMeasurements(t *testing.T) {
	t.Parallel()
	for seconds := range int64(10) {
		writer := actor{Pod: named("writer"), layer: steadily(50*mib, 200, forever), every: 10}
		if _, d, room := (story{room: (100 + seconds) * 50 * mib, pods: []actor{writer}}).play(t); victim(d) != "writer" || room < 200*mib {
			t.Errorf("%d s after a measurement: %s is evicted with %d MiB of room", seconds, victim(d), room/mib)
		}
	}
}

// The figure of a large idle pod is off by up to a tenth, which is more than the writer adds in minutes.
func TestAFigureThatWaversIsNoGrowth(t *testing.T) {
	t.Parallel()
	for phase := range int64(7) {
		idle := actor{Pod: named("idle"), layer: always(40 * gib), off: func(s int64) int64 { return ((s/3+phase)*3%7 - 3) * 4 * gib / 3 }}
		writer := actor{Pod: important("writer"), layer: steadily(50<<20, 0, forever)}
		if _, d, _ := (story{room: 5 * gib, pods: []actor{idle, writer}}).play(t); d.Victim == nil || d.Victim.UID != "writer" {
			t.Errorf("phase %d: the victim is %+v (%s)", phase, d.Victim, d.NoVictim)
		}
	}
}

// TestOnlyACauseIsEvicted: want is the victim, or why there is none in the end.
func TestOnlyACauseIsEvicted(t *testing.T) {
	t.Parallel()
	// The kubelet would evict this one first in nearly all stories. It only logs.
	large := actor{Pod: named("large"), layer: always(20 * gib).and(steadily(20<<10, 0, forever))}
	// This one has taken the room some minutes ago.
	filler := actor{Pod: named("filler"), layer: file(20*gib, 10, forever).and(steadily(1<<10, 0, forever))}
	richFiller := filler
	richFiller.Pod = important("filler")
	fast, job := steadily(50*mib, 200, forever), Pod{UID: "job", Owner: "Job ci/build"}
	for name, tc := range map[string]struct {
		story
		want string
	}{
		"a writer":         {story{room: 5 * gib, pods: []actor{large, {Pod: named("writer"), layer: fast}}}, "writer"},
		"of high priority": {story{room: 5 * gib, pods: []actor{large, {Pod: important("writer"), layer: fast}}}, "writer"},
		"of high priority, after a job's one file": {
			story{room: 7 * gib, pods: []actor{{Pod: job, layer: file(2*gib, 220, forever)}, {Pod: important("writer"), layer: fast}}}, "writer",
		},
		"measured late":                 {story{room: 5 * gib, pods: []actor{large, {Pod: named("writer"), layer: fast, late: 8}}}, "writer"},
		"beside a filler":               {story{room: 25 * gib, pods: []actor{filler, {Pod: named("writer"), layer: fast}}}, "writer"},
		"to a hostPath, with a request": {story{room: 5 * gib, pods: []actor{large, {Pod: request("writer", "30Gi"), hostPath: fast}}}, "writer"},
		"of two, the less important":    {story{room: 5 * gib, pods: []actor{{Pod: important("a"), layer: fast}, {Pod: named("b"), layer: steadily(40*mib, 200, forever)}}}, "b"},
		"a static writer":               {story{room: 5 * gib, pods: []actor{large, {Pod: Pod{UID: "writer", Static: true}, layer: fast}}}, "Protected"},
		"a small writer after a static one has stopped": {
			story{room: 5 * gib, pods: []actor{
				{Pod: Pod{UID: "static", Static: true}, layer: steadily(50*mib, 200, 300)}, {Pod: named("small"), layer: steadily(4*mib, 250, forever)},
			}},
			"Protected",
		},
		"a writer within its request":  {story{room: 5 * gib, pods: []actor{large, {Pod: request("writer", "20Gi"), layer: fast}}}, "Protected"},
		"the same beside a filler":     {story{room: 25 * gib, pods: []actor{filler, {Pod: request("writer", "20Gi"), layer: fast}}}, "Protected"},
		"whose request can't fit":      {story{room: 5 * gib, pods: []actor{large, {Pod: request("writer", "30Gi"), layer: fast}}}, "writer"},
		"the same if it writes logs":   {story{room: 5 * gib, pods: []actor{large, {Pod: request("writer", "30Gi"), logs: fast}}}, "Protected"},
		"the same beside its few logs": {story{room: 5 * gib, pods: []actor{large, {Pod: request("writer", "30Gi"), layer: fast, logs: always(gib)}}}, "writer"},
		"the same if it deletes its files": {
			story{room: 5 * gib, seconds: 300, pods: []actor{large, {Pod: request("writer", "30Gi"), layer: fast.and(file(-2*gib, 290, forever).and(steadily(400*mib, 291, 296)))}}}, "Protected",
		},
		"the same after a short burst":    {story{room: gib, pods: []actor{large, {Pod: request("writer", "30Gi"), layer: steadily(50*mib, 200, 225)}}}, "Protected"},
		"a writer that is never measured": {story{room: 5 * gib, pods: []actor{large, {Pod: named("writer"), layer: fast, measuredFrom: forever}}}, "HoldFire"},
		"a daemon":                        {story{room: 5 * gib, pods: []actor{large}, host: fast}, "HoldFire"},
		"a daemon's one file":             {story{room: 100 * mib, pods: []actor{large}, host: file(200*mib, 200, forever)}, "HoldFire"},
		"a pull":                          {story{room: 5 * gib, pods: []actor{large}, pull: fast}, "OnlyWhoHelps"},
		"a pull that fits, beside a writer": {
			story{room: 5*gib + 100*mib, pods: []actor{{Pod: named("writer"), layer: steadily(5*mib, 290, 310)}}, pull: steadily(50*mib, 200, 300)}, "",
		},
		"a job where a daemon has taken the room": {
			story{room: 20*gib + 500*mib, seconds: 230, pods: []actor{{Pod: job, layer: fast}}, host: file(20*gib, 10, forever)}, "HoldFire",
		},
		"a small writer there": {
			story{room: 20*gib + 500*mib, seconds: 400, pods: []actor{{Pod: named("small"), layer: steadily(4*mib, 200, forever)}}, host: file(20*gib, 10, forever)}, "HoldFire",
		},
		"a small writer to a hostPath there": {
			story{room: 20*gib + 500*mib, seconds: 400, pods: []actor{{Pod: named("db"), hostPath: steadily(4*mib, 200, forever)}}, host: file(20*gib, 10, forever)}, "HoldFire",
		},
		"a job that goes on there": {story{room: 20*gib + 500*mib, pods: []actor{{Pod: job, layer: fast}}, host: file(20*gib, 10, forever)}, "job"},
		"a service there": {
			story{room: 20*gib + 500*mib, seconds: 230, pods: []actor{{Pod: named("writer"), layer: fast}}, host: file(20*gib, 10, forever)}, "writer",
		},
		"a pod within its request that shrinks": {
			story{room: 5 * gib, pods: []actor{{Pod: request("logs", "9Gi"), layer: file(6*gib, 200, forever).and(steadily(-mib, 220, forever))}}}, "Protected",
		},
		"a writer that stops in time":      {story{room: 5 * gib, pods: []actor{large, {Pod: named("writer"), layer: steadily(50*mib, 200, 295)}}}, ""},
		"logs":                             {story{room: 4 * mib, pods: []actor{large, {Pod: named("small"), layer: steadily(40<<10, 0, forever)}}}, "OnlyWhoHelps"},
		"a filler, and logs take the rest": {story{room: 20*gib + 4*mib, pods: []actor{large, filler}}, "filler"},
		"one file that does not fit":       {story{room: 5 * gib, pods: []actor{large, {Pod: named("writer"), layer: file(6*gib, 200, forever)}}}, "writer"},
		"one file that just fits":          {story{room: 5*gib + 10*mib, pods: []actor{large, {Pod: named("writer"), layer: file(5*gib, 200, forever)}}}, ""},
		"one file in a hostPath":           {story{room: 5 * gib, pods: []actor{large, {Pod: named("writer"), hostPath: file(6*gib, 200, forever)}}}, "OnlyWhoHelps"},
		"an ended container's layer":       {story{room: 5 * gib, pods: []actor{large, {Pod: request("crashed", "1Gi"), ended: file(6*gib, 200, forever)}}}, "Protected"},
		"another pod's spike": {
			story{room: 20*gib + 100*mib, pods: []actor{filler, {Pod: important("spike"), layer: file(130*mib, 200, 209)}}}, "",
		},
		"a spike that is not measured yet": {
			story{room: 20*gib + 100*mib, pods: []actor{filler, {Pod: named("spike"), layer: file(130*mib, 200, 209), measuredFrom: forever}}}, "",
		},
		"another pod's steady spike": {
			story{room: 20*gib + 100*mib, pods: []actor{filler, {Pod: request("spike", "1Gi"), layer: steadily(10*mib, 200, 213).and(file(-130*mib, 214, forever))}}}, "",
		},
		"a spike that stays": {
			story{room: 20*gib + 100*mib, pods: []actor{filler, {Pod: important("spike"), layer: file(130*mib, 200, forever)}}}, "filler",
		},
		"a pod of lower priority crosses the line": {
			story{room: 20*gib + 40*mib, seconds: 260, pods: []actor{richFiller, {Pod: named("minor"), layer: file(80*mib, 200, forever), late: 4}}}, "Priority",
		},
		"old files of a hostPath get an owner": {
			story{room: gib, pods: []actor{{Pod: named("db"), hostPath: steadily(5*gib, 200, 204)}}, host: always(20 * gib).and(steadily(-5*gib, 200, 204))}, "",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, d, room := tc.play(t)
			got := d.NoVictim
			if d.Victim != nil {
				got = d.Victim.UID
			}
			if got != tc.want {
				t.Errorf("%q with %d MiB of room, want %q", got, room/mib, tc.want)
			}
		})
	}
}

// TestWhenAWriterIsEvicted: the room that is left then, in MiB.
func TestWhenAWriterIsEvicted(t *testing.T) {
	t.Parallel()
	const day = 24 * 60 * 60
	fast, slow := steadily(50*mib, 200, forever), always(30*gib).and(steadily(40<<10, 0, forever))
	steady := always(3 * gib).and(steadily(mib, 0, forever))
	inBursts := func(s int64) int64 { return slow(s / 300 * 300) }
	for name, tc := range map[string]struct {
		story
		least, most int64
	}{
		"its eviction frees the space": {story{room: 5 * gib, pods: []actor{{Pod: named("writer"), layer: fast}}}, 200, 250},
		"its data stays":               {story{room: 5 * gib, pods: []actor{{Pod: named("writer"), hostPath: fast}}}, 2048 + 200, 2048 + 250},
		"a database, an hour early":    {story{room: 3 * gib, seconds: day, step: 10, pods: []actor{{Pod: named("writer"), hostPath: slow}}}, 130, 150},
		"one that writes now and then": {story{room: gib, seconds: day, step: 10, pods: []actor{{Pod: named("writer"), hostPath: inBursts}}}, 100, 200},
		"a slow one, 30 s early":       {story{room: gib, seconds: 2000, pods: []actor{{Pod: named("writer"), layer: steady}}}, 28, 30},
		"two slow ones":                {story{room: gib, seconds: 2000, pods: []actor{{Pod: named("writer"), layer: steady}, {Pod: important("other"), layer: steady}}}, 28, 30},
		"a disk without a threshold":   {story{room: -5 * gib, hard: "nodefs.inodesFree<1", pods: []actor{{Pod: named("writer"), layer: fast}}}, -9216 + 200, -9216 + 250},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if _, d, room := tc.play(t); victim(d) != "writer" || room/mib < tc.least || room/mib > tc.most {
				t.Errorf("%s is evicted with %d MiB of room, want the writer with %d to %d", victim(d), room/mib, tc.least, tc.most)
			}
		})
	}
}

// A soft threshold is met at second 210, and its grace ends 90 s later.
func TestAWriterGoesEarlierForASoftThreshold(t *testing.T) {
	t.Parallel()
	for until, want := range map[int64]int64{forever: 271, 220: 296} {
		n := newNode(t, "", "nodefs.available<10Gi", "nodefs.available=90s")
		n.Options, n.HoldFloor = Cleave(), 1
		st, second := story{room: 500 * mib, pods: []actor{{Pod: named("writer"), layer: steadily(50*mib, 200, until)}}}, int64(-1)
		for d := (Decision{}); d.Victim == nil && second < 400; {
			second++
			n.State, d = n.Sync(n.State, st.input(n, second))
		}
		if second != want {
			t.Errorf("a pod that writes until second %d is evicted at %d, want %d", until, second, want)
		}
	}
}

// The soft threshold's grace is 90 s, and the kubelet grants pods 60 s to end.
func TestASoftEvictionCostsNoOtherPod(t *testing.T) {
	t.Parallel()
	idle, fast := actor{Pod: named("idle"), layer: always(100 * mib)}, steadily(50*mib, 200, forever)
	for name, tc := range map[string]struct {
		story
		// graceSeconds is 0 if no pod is evicted.
		graceSeconds int64
	}{
		"the kubelet would take the writer, too": {story{room: 500 * mib, pods: []actor{idle, {Pod: named("writer"), layer: fast}}}, 60},
		"it would take another pod":              {story{room: 500 * mib, pods: []actor{idle, {Pod: important("writer"), layer: fast}}}, 25},
		"the host's file alone meets it": {
			story{room: 500 * mib, pods: []actor{{Pod: named("writer"), layer: steadily(40*mib, 200, forever)}}, host: file(4*gib, 205, 290)}, 0,
		},
	} {
		n := newNode(t, "", "nodefs.available<10Gi", "nodefs.available=90s")
		n.Options, n.HoldFloor, n.MaxPodGraceSeconds = Cleave(), 1, 60
		var got int64
		for second := int64(0); second < 290 && got == 0; second++ {
			var d Decision
			if n.State, d = n.Sync(n.State, tc.input(n, second)); d.Victim != nil {
				got = d.Victim.GraceSeconds
			}
		}
		if got != tc.graceSeconds {
			t.Errorf("%s: a grace period of %d s, want %d", name, got, tc.graceSeconds)
		}
	}
}

// A replica of the writer has just been evicted.
func TestAnOwnersLimitCostsNoOtherPod(t *testing.T) {
	t.Parallel()
	for priority, want := range map[int32]string{0: "none", 1000: "writer"} {
		n, writer := newNode(t, "", "nodefs.available<10Gi", "nodefs.available=90s"), named("writer")
		n.Options, n.HoldFloor, writer.Priority = Cleave(), 0.5, &priority
		st := story{room: 500 * mib, pods: []actor{{Pod: named("idle"), layer: always(100 * mib)}, {Pod: writer, layer: steadily(50*mib, 200, forever)}}}
		var d Decision
		for second := range int64(301) {
			if second == 260 {
				n.Gone = []Departure{{UID: "replica", Owner: writer.Owner, At: start.Add(260 * time.Second)}}
			}
			n.State, d = n.Sync(n.State, st.input(n, second))
		}
		if victim(d) != want {
			t.Errorf("at priority %d: %s is evicted (%s), want %s", priority, victim(d), d.NoVictim, want)
		}
	}
}

func TestFastHostPathWritersGoTogether(t *testing.T) {
	t.Parallel()
	const many, rate = 5, 50 * mib
	st := story{room: 15 * gib}
	for i := range many {
		st.pods = append(st.pods, actor{Pod: named(fmt.Sprint("writer", i)), layer: always(mib), hostPath: steadily(rate, 200, forever)})
	}
	st.pods = append(st.pods, actor{Pod: named("db"), hostPath: steadily(mib, 0, forever)}, actor{Pod: important("layer"), layer: steadily(rate, 200, forever)})
	// Each writes for 3 s more.
	if _, d, room := st.play(t); d.Victim == nil || len(d.Further) != many-1 || room-3*many*rate < 2*gib {
		t.Errorf("%s and %d more are evicted with %d MiB of room", victim(d), len(d.Further), room/mib)
	}
}

// The owner of a pod whose data stays waits until there is room, however long that takes.
func TestAnOwnerWaitsForRoom(t *testing.T) {
	t.Parallel()
	n, d, _ := story{room: 5 * gib, pods: []actor{{Pod: named("writer"), hostPath: steadily(50*mib, 200, forever)}}}.play(t)
	n.State = n.Evicted(*d.Victim, start.Add(5*time.Minute))
	for hours, available := range []int64{12 * gib, 13 * gib, 14 * gib, 12 * gib} {
		n.disk((hours+2)*3600, available)
		if bar := n.TurnedAway(n.State, "ReplicaSet writer", start.Add(time.Duration(hours+2)*time.Hour)); (bar != nil) != (hours < 2) || bar != nil && bar.Why != NoRoom {
			t.Errorf("with %d GiB: %+v", available/gib, bar)
		}
	}
}

// The history stays small on a full node, and has the cause for as long as the disk is short.
func TestHistoryIsBoundedAndKeepsTheCause(t *testing.T) {
	t.Parallel()
	st := story{room: 5 * gib, seconds: 5 * 3600, step: 10, pods: []actor{{Pod: Pod{UID: "cause", Static: true}, layer: file(6*gib, 200, forever)}}}
	for i := range 40 {
		st.pods = append(st.pods, actor{Pod: named(fmt.Sprint(i)), layer: always(100 * mib).and(steadily(100, 0, forever))})
	}
	n, d, _ := st.play(t)
	if d.NoVictim != "Protected" || d.Barred[0].UID != "cause" {
		t.Errorf("%s is evicted: %s", victim(d), d.NoVictim)
	}
	if len(n.Growth) > tracked+1 || len(n.Growth[NodeFSAvailable]) > 16 {
		t.Errorf("%d lists, with up to %d samples", len(n.Growth), len(n.Growth[NodeFSAvailable]))
	}
}

// TestJustStarted_SYN43: what was written before the history began has no cause.
func TestJustStarted_SYN43(t *testing.T) {
	t.Parallel()
	for seconds, want := range map[int64]string{1: "SYN-43", 400: "OnlyWhoHelps"} {
		if _, d, _ := (story{room: -gib, seconds: seconds, pods: []actor{{Pod: named("large"), layer: always(40 * gib)}}}).play(t); d.NoVictim != want || len(d.Reclaim) == 0 {
			t.Errorf("after %d s: %s, %s, %v", seconds, victim(d), d.NoVictim, d.Reclaim)
		}
	}
}

// TestWriterIsEvicted: one pod uses most and is idle, another one writes. Evicting the first would
// help for a minute.
func TestWriterIsEvicted(t *testing.T) {
	t.Parallel()
	n := newNode(t, "nodefs.available<10Gi").with(Cleave())
	n.pods = []Pod{{UID: "large"}, {UID: "writer"}}
	var d Decision
	for i := range int64(25) {
		has := i * 3 * gib / 2
		if d = n.attributed(time.Duration(i)*LongestRest, 46*gib-has, usage("large", 30*gib), usage("writer", has)); i < 24 && d.Victim != nil {
			t.Fatalf("%s goes early", victim(d))
		}
	}
	if victim(d) != "writer" {
		t.Errorf("%s goes, and the writer writes on", victim(d))
	}
}

// A neighbour's own burst, some seconds before, does not make it the cause of another pod's spike.
func TestNoPodGoesForASpikeAfterItsOwnBurst(t *testing.T) {
	t.Parallel()
	for lasts, want := range map[int64]string{3: "none", 20: "neighbour"} {
		n := newNode(t, "nodefs.available<10Gi").with(Cleave())
		n.pods = []Pod{{UID: "neighbour"}, request("writer", "1Gi")}
		for i := int64(0); i <= 200; i += 10 {
			n.attributed(time.Duration(i)*time.Second, 12*gib, usage("neighbour", 0), usage("writer", 0))
		}
		got := "none"
		for i := range lasts {
			d := n.attributed(time.Duration(205+i)*time.Second, 10*gib-30*mib, usage("neighbour", 2*gib-100*mib), usage("writer", 130*mib))
			if d.Victim != nil {
				got = victim(d)
			}
		}
		if got != want {
			t.Errorf("the spike lasts %d s: %s is evicted, want %s", lasts, got, want)
		}
	}
}

func TestAWriterOnAnEmptyNodeIsEvicted(t *testing.T) {
	t.Parallel()
	n := newNode(t, "nodefs.available<10Gi").with(Cleave())
	n.pods = nil
	for i := range time.Duration(19) {
		n.attributed(i*10*time.Second, 12*gib)
	}
	n.pods = []Pod{{UID: "neighbour"}, {UID: "writer"}}
	got := "none"
	for i := int64(0); i < 28 && got == "none"; i++ {
		written := max(0, i-6) * 16 * mib
		got = victim(n.attributed(time.Duration(181+i)*time.Second, 10*gib+150*mib-written, usage("neighbour", gib), usage("writer", written)))
	}
	if got != "writer" {
		t.Errorf("%s is evicted", got)
	}
}

// The neighbour has replaced a pod of its size, which hides the burst in the growth of the last seconds.
func TestNoPodGoesForAnUnattributedSpikeAfterItReplacedAnother(t *testing.T) {
	t.Parallel()
	n := newNode(t, "nodefs.available<10Gi").with(Cleave())
	n.HoldFloor = 1
	pass := func(second time.Duration, pod string, used, nobodys int64) Decision {
		n.pods = []Pod{{UID: pod}, request("writer", "1Gi")}
		return n.unattributed(second*time.Second, 12*gib+100*mib-used-nobodys, nobodys, usage(pod, used), usage("writer", 0))
	}
	for i := range time.Duration(18) {
		pass(10*i, "old", 2*gib, 0)
	}
	pass(180, "neighbour", 0, 2*gib)
	pass(190, "neighbour", 2*gib, 0)
	if d := pass(194, "neighbour", 2*gib, 130*mib); d.NoVictim != "Spike" {
		t.Errorf("%s is evicted, %s", victim(d), d.NoVictim)
	}
}

// The neighbour writes fast and slows down. Then a new pod's init container crosses the threshold.
func TestANeighbourThatHasJustWrittenFastWaitsForANewPodsBurst(t *testing.T) {
	t.Parallel()
	n := newNode(t, "nodefs.available<10Gi").with(Cleave())
	n.pods, n.HoldFloor = []Pod{request("neighbour", "30Gi"), request("writer", "0")}, 1
	for second := int64(-180); second < 60; second++ {
		written, burst := 20*mib*min(max(second+10, 0), 10)+max(second, 0)*mib, min(max(second+1, 0), 1)*122*mib
		writer, nobodys := PodStats{}, burst
		if second > 1 {
			writer, nobodys = usage("writer", 4096), 0
			writer.Volumes = []VolumeStats{{Name: EndedLayers, FSStats: FSStats{UsedBytes: bytes(burst)}}}
		}
		if d := n.unattributed(time.Duration(180+second)*time.Second, 10*gib+318*mib-written-burst, nobodys, usage("neighbour", 20*gib+written), writer); d.Victim != nil {
			t.Fatalf("%s is evicted after %d s", victim(d), second)
		}
	}
}
