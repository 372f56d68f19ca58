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
	layer, logs, emptyDir, hostPath, ended curve
	late, measuredFrom                     int64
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
	// spare is Config.SpareLastingData.
	spare bool
	// lag is Config.KubeletLag.
	lag time.Duration
	// gone are earlier evictions.
	gone []Departure
}

func (st story) input(n *node, second int64) Input {
	used := func(s int64) (sum int64) {
		for _, p := range st.pods {
			sum += p.layer.at(s) + p.logs.at(s) + p.emptyDir.at(s) + p.hostPath.at(s) + p.ended.at(s)
		}
		return sum + st.host.at(s)
	}
	in := Input{Now: start.Add(time.Duration(second) * time.Second), Layout: &n.layout}
	in.Summary = &Summary{NodeFS: disk(max(0, 10*gib+st.room+used(0)-used(second)-st.pull.at(second)))}
	unattributed := used(second)
	for _, p := range st.pods {
		if p.emptyDir != nil {
			p.Volumes = []Volume{{Name: "scratch", Kind: EmptyDirDisk}}
		}
		if in.Pods = append(in.Pods, p.Pod); second < p.measuredFrom {
			continue
		}
		at := max(0, second-p.late)
		at -= at % max(1, p.every)
		stats := usage(p.UID, p.layer.at(at))
		if p.logs != nil {
			stats.Containers[0].Logs = &FSStats{UsedBytes: bytes(p.logs.at(at))}
		}
		stats.EphemeralStorage = &FSStats{UsedBytes: bytes(p.layer.at(at) + p.logs.at(at) + p.emptyDir.at(at))}
		stats.Volumes = []VolumeStats{
			{Name: LastingData(NodeFSAvailable, Single), FSStats: FSStats{UsedBytes: bytes(p.hostPath.at(at))}},
			{Name: EndedLayers, FSStats: FSStats{UsedBytes: bytes(p.ended.at(at))}},
			{Name: "scratch", FSStats: FSStats{UsedBytes: bytes(p.emptyDir.at(at))}},
		}
		in.Summary.Pods, unattributed = append(in.Summary.Pods, stats), unattributed-p.layer.at(at)-p.logs.at(at)-p.emptyDir.at(at)-p.hostPath.at(at)-p.ended.at(at)
	}
	in.Unattributed = []Unattributed{{Signal: NodeFSAvailable, Bytes: unattributed}}
	return in
}

// play returns the node, the first decision with a victim or else the last one, and the room that was left then.
func (st story) play(t *testing.T) (n *node, d Decision, room int64) {
	t.Helper()
	n = newNode(t, cmp.Or(st.hard, "nodefs.available<10Gi"))
	n.Options, n.HoldFloor, n.SpareLastingData, n.KubeletLag, n.Gone = Cleave(), 1, st.spare, st.lag, st.gone
	for second := int64(0); second < cmp.Or(st.seconds, 400) && d.Victim == nil; second += cmp.Or(st.step, 1) {
		in := st.input(n, second)
		n.State, d = n.Sync(n.State, in)
		room = in.Summary.Observe()[NodeFSAvailable].Available - 10*gib
	}
	return n, d, room
}

func (st story) until(second int64) story {
	st.seconds = second
	return st
}

func named(uid string) Pod { return Pod{UID: uid, Owner: "ReplicaSet " + uid} }

func important(uid string) Pod { return Pod{UID: uid, Priority: new(int32(1000))} }

// TestWhoIsEvicted: want is the victim, or what protects the cause, or why there is none. It is empty if the disk
// is not short in the end.
func TestWhoIsEvicted(t *testing.T) {
	t.Parallel()
	// These only log. With old figures the kubelet would evict either of them before a writer, and the leak with any figures.
	large := actor{Pod: named("large"), layer: always(2 * gib).and(steadily(20<<10, 0, forever))}
	leak := actor{Pod: named("leak"), layer: always(20 * gib).and(steadily(20<<10, 0, forever))}
	small := actor{Pod: named("small"), layer: always(100 * mib)}
	// This one has taken the room some minutes ago.
	filler := actor{Pod: named("filler"), layer: file(20*gib, 10, forever).and(steadily(1<<10, 0, forever))}
	fast, slow, tooLarge := steadily(50*mib, 200, forever), steadily(15*mib, 0, forever), file(6*gib, 200, forever)
	writer, api := named("writer"), actor{Pod: named("api"), layer: file(800*mib, 10, forever)}
	with := func(room int64, pods ...actor) story { return story{room: room, pods: pods} }
	for name, tc := range map[string]struct {
		story
		want Bound
	}{
		// Only at the line.
		"a writer":                    {with(5*gib, large, actor{Pod: writer, layer: fast}), "writer"},
		"one that stops 20 MiB above": {with(5*gib, large, actor{Pod: writer, layer: steadily(50*mib, 200, 302)}), ""},
		"one file that does not fit":  {with(5*gib, large, actor{Pod: writer, layer: tooLarge}), "writer"},
		"one file that just fits":     {with(6*gib+mib, actor{Pod: writer, layer: tooLarge}), ""},

		// Only who took the room.
		"measured late":                    {with(5*gib, large, actor{Pod: writer, layer: fast, late: 8}), "writer"},
		"measured every 10 s":              {with(5*gib, large, actor{Pod: writer, layer: fast, every: 10}), "writer"},
		"never measured":                   {with(5*gib, large, actor{Pod: writer, layer: fast, measuredFrom: forever}), "HoldFire"},
		"a daemon":                         {story{room: 5 * gib, pods: []actor{large}, host: fast}, "HoldFire"},
		"a daemon and a slower pod":        {story{room: 5 * gib, pods: []actor{{Pod: writer, layer: steadily(15*mib, 200, forever)}}, host: fast}, "HoldFire"},
		"a pull":                           {story{room: 5 * gib, pods: []actor{large}, pull: fast}, "OnlyWhoHelps"},
		"logs":                             {with(4*mib, small, actor{Pod: writer, logs: steadily(40<<10, 0, forever)}), "OnlyWhoHelps"},
		"a filler, and logs take the rest": {with(20*gib+4*mib, large, filler), "filler"},
		"a filler, and a database takes the rest": {with(20*gib+300*mib, filler, actor{Pod: named("db"), hostPath: steadily(2*mib, 0, forever)}), "filler"},
		"a little where the host has taken the room": {
			story{room: 20*gib + 100*mib, pods: []actor{{Pod: writer, layer: steadily(mib, 200, forever)}}, host: file(20*gib, 10, forever)}, "HoldFire",
		},
		"the last GiB there":                         {story{room: 22 * gib, pods: []actor{small, {Pod: writer, layer: fast}}, host: file(20*gib, 10, forever)}, "writer"},
		"a larger file that is measured late":        {with(35*gib, filler, actor{Pod: writer, layer: file(21*gib, 200, forever), late: 3}), "writer"},
		"another pod's spike":                        {with(20*gib+100*mib, filler, actor{Pod: named("spike"), layer: file(130*mib, 200, 204)}), ""},
		"a spike that stays":                         {with(20*gib+100*mib, filler, actor{Pod: named("spike"), layer: file(130*mib, 200, forever)}), "filler"},
		"a small filler, and the host goes on":       {story{room: 1200 * mib, seconds: 225, pods: []actor{large, api}, host: fast}, "large"},
		"the same if the host has stopped":           {story{room: 1200 * mib, pods: []actor{small, api}, host: file(600*mib, 200, forever)}, "api"},
		"the same if the kubelet would take it, too": {story{room: 1200 * mib, pods: []actor{small, api}, host: fast}, "api"},
		"an idle pod's old files are measured just before the line": {
			story{room: 5 * gib, host: file(1500*mib, 0, 300), pods: []actor{{Pod: named("idle"), layer: always(2 * gib).and(file(1500*mib, 300, forever))}, {Pod: writer, layer: fast}}}, "writer",
		},
		"a second crossing that is measured late": {
			story{room: 1200 * mib, pods: []actor{api, {Pod: writer, layer: file(gib, 206, forever), late: 2}}, host: file(600*mib, 200, 203)}, "writer",
		},

		"a spike of its own":               {with(5*gib, large, actor{Pod: writer, layer: file(6*gib, 200, 205)}), ""},
		"one that lasts a second longer":   {with(5*gib, large, actor{Pod: writer, layer: file(6*gib, 200, 206)}), "writer"},
		"replicas that each grow a little": {with(700*mib, actor{Pod: writer, layer: file(400*mib, 200, forever)}, actor{Pod: Pod{UID: "twin", Owner: writer.Owner}, layer: file(390*mib, 200, forever)}), "writer"},
		"unrelated pods that do":           {with(700*mib, actor{Pod: writer, layer: file(400*mib, 200, forever)}, actor{Pod: named("other"), layer: file(390*mib, 200, forever)}), "OnlyWhoHelps"},

		// Who holds the room.
		"an old leak beside a newcomer":                 {with(500*mib, leak, api), "leak"},
		"beside an important one":                       {with(500*mib, leak, actor{Pod: important("api"), layer: api.layer}), "leak"},
		"beside a writer that may yet stop":             {with(5*gib, leak, actor{Pod: writer, layer: fast}), "leak"},
		"a leak that takes the last of the room":        {with(4*mib, leak), "leak"},
		"a leak beside a pull":                          {story{room: gib, pods: []actor{leak}, pull: file(2*gib, 200, forever)}, "leak"},
		"a leak that leaves room":                       {with(gib, leak, api), ""},
		"old data within its request":                   {with(500*mib, actor{Pod: request("leak", "21Gi"), layer: leak.layer}, api), "api"},
		"old data of an important pod":                  {with(500*mib, actor{Pod: important("leak"), layer: leak.layer}, api), "api"},
		"a leak whose room the host would use up":       {story{room: 5 * gib, pods: []actor{leak}, host: fast}, "leak"},
		"a leak beside a larger writer without figures": {with(20*gib, leak, actor{Pod: writer, layer: file(21*gib, 200, forever), measuredFrom: forever}), "HoldFire"},

		// The kubelet's order.
		"of two, the larger":                      {with(5*gib, actor{Pod: named("a"), layer: steadily(40*mib, 200, forever)}, actor{Pod: named("b"), layer: fast}), "b"},
		"of two, the less important":              {with(5*gib, actor{Pod: important("a"), layer: fast}, actor{Pod: named("b"), layer: steadily(40*mib, 200, forever)}), "b"},
		"static":                                  {with(5*gib, large, actor{Pod: Pod{UID: "writer", Static: true}, layer: fast}), CriticalPod},
		"important, and would outgrow the others": {with(5*gib, large, actor{Pod: important("writer"), layer: fast}).until(320), HigherPriority},
		"important, and would not":                {with(5*gib, large, actor{Pod: important("writer"), layer: slow}), HigherPriority},
		"important, and has outgrown the others":  {with(5*gib, small, actor{Pod: important("writer"), layer: tooLarge}), "writer"},
		"important, and has stopped":              {with(5*gib, large, actor{Pod: important("writer"), layer: tooLarge}), HigherPriority},
		"a request that fits without the others":  {with(5*gib, large, actor{Pod: request("writer", "20Gi"), layer: fast}).until(320), WithinRequest},
		"a request that can't fit":                {with(5*gib, small, actor{Pod: request("writer", "30Gi"), layer: fast}), "writer"},
		"the same if it has stopped":              {with(5*gib, large, actor{Pod: request("writer", "30Gi"), layer: tooLarge}), WithinRequest},
		"an ended container's layer":              {with(5*gib, large, actor{Pod: request("crashed", "1Gi"), ended: tooLarge}), WithinRequest},

		// Data that stays.
		"a hostPath, with a request":         {with(5*gib, large, actor{Pod: request("writer", "30Gi"), hostPath: fast}), "writer"},
		"one that stops above the reserve":   {with(5*gib, large, actor{Pod: writer, hostPath: steadily(50*mib, 200, 290)}), ""},
		"one file there, within the reserve": {with(6*gib+100*mib, large, actor{Pod: writer, hostPath: tooLarge}), ""},
		"one file there that does not fit":   {with(5*gib, large, actor{Pod: writer, hostPath: tooLarge}), FreesNothing},
		"two files there, minutes apart":     {with(7*gib, large, actor{Pod: writer, hostPath: file(3*gib, 20, forever).and(file(3*gib, 300, forever))}), ""},
		"a storage system with more pods than tenants": {
			with(5*gib, small, actor{Pod: important("csi")}, actor{Pod: important("manager")}, actor{Pod: important("replicas"), hostPath: fast}), HigherPriority,
		},
		"a database":                      {with(5*gib, large, actor{Pod: important("db"), hostPath: fast}), HigherPriority},
		"a database alone on its node":    {with(5*gib, actor{Pod: important("db"), hostPath: fast}), HigherPriority},
		"where all pods are as important": {with(5*gib, actor{Pod: important("other")}, actor{Pod: important("writer"), hostPath: fast}), "writer"},
		"a smaller cause than a filler":   {with(25*gib, filler, actor{Pod: writer, hostPath: fast}), "filler"},
		"spared by the configuration":     {story{room: 5 * gib, spare: true, pods: []actor{{Pod: writer, hostPath: fast}}}, SparedData},
		"old files get an owner": {
			story{room: 100 * mib, pods: []actor{{Pod: named("db"), hostPath: steadily(gib, 200, 220)}}, host: always(20 * gib).and(steadily(-gib, 200, 220))}, "",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, d, room := tc.play(t)
			got := Bound(d.NoVictim)
			if d.Victim != nil {
				got = Bound(d.Victim.UID)
			} else if len(d.Barred) > 0 {
				got = d.Barred[0].Why
			}
			if got != tc.want {
				t.Errorf("%q with %d MiB of room, want %q: %+v", got, room/mib, tc.want, d.Disks)
			}
		})
	}
}

// A new pod's volume is measured before the pod is listed, so that it is neither the pod's nor unattributed.
func TestGrowthWithoutAPodIsGivenTimeToFindOne(t *testing.T) {
	t.Parallel()
	for seconds, want := range map[int64]string{203: Measuring, 207: "OnlyWhoHelps"} {
		st := story{room: gib, seconds: seconds, pods: []actor{{Pod: named("new"), measuredFrom: forever}}, pull: file(2*gib, 200, forever)}
		if _, d, _ := st.play(t); d.NoVictim != want {
			t.Errorf("after %d s: %q, want %q", seconds, d.NoVictim, want)
		}
	}
}

// TestWhenAWriterIsEvicted: the room that is left then, in MiB.
func TestWhenAWriterIsEvicted(t *testing.T) {
	t.Parallel()
	fast := steadily(50*mib, 200, forever)
	inBursts := func(s int64) int64 { return fast(s/8*8) / 2 }
	for name, tc := range map[string]struct {
		story
		least, most int64
	}{
		"its eviction frees the space":    {story{room: 5 * gib, pods: []actor{{Pod: named("writer"), layer: fast}}}, -300, -250},
		"its data stays":                  {story{room: 5 * gib, pods: []actor{{Pod: named("writer"), hostPath: fast}}}, 512 + 50, 512 + 100},
		"just after the host has deleted": {story{room: 100 * mib, host: file(2*gib, 0, 199), pods: []actor{{Pod: named("writer"), hostPath: fast}}}, 512 + 50, 512 + 100},
		"and is written in bursts":        {story{room: 3 * gib, pods: []actor{{Pod: named("writer"), hostPath: inBursts}}}, 512 - 200, 512 + 100},
		"and is written slowly":           {story{room: gib, seconds: 4000, pods: []actor{{Pod: named("writer"), hostPath: steadily(mib/4, 0, forever)}}}, 149, 151},
		"a disk without a threshold":      {story{room: -5 * gib, hard: "nodefs.inodesFree<1", pods: []actor{{Pod: named("writer"), layer: fast}}}, -9216 - 300, -9216 - 250},
		"two seconds from a full disk":    {story{room: -5 * gib, hard: "nodefs.available<1Mi", pods: []actor{{Pod: named("writer"), layer: fast}}}, -10240 + 50, -10240 + 100},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if _, d, room := tc.play(t); victim(d) != "writer" || room/mib < tc.least || room/mib > tc.most {
				t.Errorf("%s is evicted with %d MiB of room, want the writer with %d to %d", victim(d), room/mib, tc.least, tc.most)
			}
		})
	}
}

// A soft threshold is met at second 211, and its grace ends 90 s later. The kubelet grants pods 60 s to end.
func TestASoftEviction(t *testing.T) {
	t.Parallel()
	service := named("writer")
	service.Priority = new(int32(1000))
	for name, tc := range map[string]struct {
		pod          Pod
		graceSeconds int64
	}{
		"the kubelet would take the writer, too": {named("writer"), 60},
		"it would take another pod":              {service, waitedGraceSeconds},
		"the same for a pod that can complete":   {important("writer"), 1},
	} {
		n := newNode(t, "", "nodefs.available<10Gi", "nodefs.available=90s")
		n.Options, n.HoldFloor, n.MaxPodGraceSeconds = Cleave(), 1, 60
		st := story{room: 500 * mib, pods: []actor{{Pod: named("idle"), layer: always(100 * mib)}, {Pod: tc.pod, layer: steadily(50*mib, 200, forever)}}}
		for second := range int64(302) {
			var d Decision
			if n.State, d = n.Sync(n.State, st.input(n, second)); (d.Victim != nil) != (second == 301) || d.Victim != nil && d.Victim.GraceSeconds != tc.graceSeconds {
				t.Errorf("%s: at second %d the victim is %+v", name, second, d.Victim)
			}
		}
	}
}

// Two pods fill hostPaths. What the first leaves behind is not the host's, and does not hide the second.
func TestTheNextWriterIsSeenAfterAnEviction(t *testing.T) {
	t.Parallel()
	for rate, want := range map[int64]string{40 * mib: "second", 20 << 10: "none"} {
		second := actor{Pod: named("second"), hostPath: steadily(rate, 200, forever)}
		n, _, _ := story{room: 5 * gib, pods: []actor{{Pod: named("first"), hostPath: steadily(50*mib, 200, forever)}, second}}.play(t)
		ended := int64(n.History[NodeFSAvailable].now().At.Sub(start).Seconds())
		_, d := n.Sync(n.State, story{room: 5 * gib, pods: []actor{second}, host: steadily(50*mib, 200, ended)}.input(n, ended+2))
		if causes := d.Disks[0].Causes; victim(d) != want || causes[0].Kind != EarlierGrower {
			t.Errorf("%s is evicted, want %s: %+v", victim(d), want, causes)
		}
	}
}

// A pod leaves data in a hostPath. Later two writers meet the threshold, and the larger one has stopped by then.
func TestDataThatWasLeftBehindCountsUntilItIsDeleted(t *testing.T) {
	t.Parallel()
	const leftAt, left, room = 100, 8 * gib, 5400 * mib
	writers := []actor{
		{Pod: named("faster"), layer: steadily(50*mib, 200, 260)},
		{Pod: named("slower"), layer: steadily(30*mib, 200, forever)},
	}
	for name, tc := range map[string]struct {
		room, deletedAt int64
		want            string
	}{
		"it is deleted": {room, 150, "faster"},
		"it stays":      {room + left, forever, "none"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			data := file(left, 10, tc.deletedAt)
			n, d, _ := story{room: tc.room, seconds: leftAt, pods: []actor{{Pod: named("first"), hostPath: data}}}.play(t)
			later := story{room: tc.room, pods: writers, host: data}
			for second := int64(leftAt); second < 290 && d.Victim == nil; second++ {
				n.State, d = n.Sync(n.State, later.input(n, second))
			}
			if victim(d) != tc.want {
				t.Errorf("%s is evicted, want %s: %+v", victim(d), tc.want, d.Disks)
			}
		})
	}
}

// A backup is rotated: the host deletes the old one, and a pod writes the new one to a hostPath. That is no growth, and does
// not hide the pod that grows afterwards.
func TestDataThatReplacesOldDataIsNoGrowth(t *testing.T) {
	t.Parallel()
	const backup, room, endsAt = 7 * gib, 4 * gib, 100
	app := actor{Pod: named("app"), layer: file(3*gib, 150, forever)}
	oldBackup, newBackup, last := file(backup, 0, 50), file(backup, endsAt-10, forever), file(1200*mib, 200, forever)
	n := newNode(t, "nodefs.available<10Gi")
	n.Options, n.HoldFloor = Cleave(), 1
	running := story{room: room, pods: []actor{app, {Pod: named("job"), hostPath: newBackup}}, host: oldBackup}
	ended := story{room: room, pods: []actor{app}, host: oldBackup.and(newBackup).and(last)}
	var d Decision
	for second := range int64(220) {
		st := running
		if second >= endsAt {
			st = ended
		}
		n.State, d = n.Sync(n.State, st.input(n, second))
	}
	if causes := d.Disks[0].Causes; victim(d) != "app" || causes[0].UID != app.UID {
		t.Errorf("%s is evicted, and the causes are %+v", victim(d), causes)
	}
}

// An evicted pod stays listed, as beside a stalled kubelet, and a smaller pod goes on writing.
func TestSpaceThatAnEvictedPodStillHolds(t *testing.T) {
	t.Parallel()
	const evictedAt, had = 100, 8 * gib
	for name, tc := range map[string]struct {
		ended, host curve
		want        string
	}{
		"its dead container has it": {ended: file(had, evictedAt, forever), want: "none"},
		"others have taken it":      {host: file(had, evictedAt, forever), want: "small"},
	} {
		n := newNode(t, "nodefs.available<10Gi")
		n.Options, n.HoldFloor = Cleave(), 1
		st := story{room: 7 * gib, host: tc.host, pods: []actor{
			{Pod: named("writer"), layer: file(had, evictedAt-10, evictedAt), ended: tc.ended},
			{Pod: named("small"), layer: steadily(20*mib, evictedAt, forever)},
		}}
		got := "none"
		for second := int64(0); second < evictedAt+120 && got == "none"; second++ {
			var d Decision
			n.State, d = n.Sync(n.State, st.input(n, second))
			switch {
			case second == evictedAt-1:
				n.State = n.Evicted(*d.Victim, start.Add(evictedAt*time.Second))
				n.State = n.FreeingOf(d.Victim.UID, NodeFSAvailable, had, d.Victim.Available, start.Add(evictedAt*time.Second))
			case second >= evictedAt:
				got = victim(d)
			}
		}
		if got != tc.want {
			t.Errorf("%s: %s is evicted next, want %s", name, got, tc.want)
		}
	}
}

// A budget protects data that stays, and does not protect against a hard threshold.
func TestABudgetThatHasRefused(t *testing.T) {
	t.Parallel()
	fast := steadily(50*mib, 200, forever)
	for want, a := range map[string]actor{"none": {Pod: named("writer"), hostPath: fast}, "writer": {Pod: named("writer"), layer: fast}} {
		st := story{room: 5 * gib, pods: []actor{a}}
		n, _, _ := st.play(t)
		n.State = n.BudgetRefused("writer", start.Add(305*time.Second))
		if _, d := n.Sync(n.State, st.input(n, 310)); victim(d) != want {
			t.Errorf("%s is evicted, want %s", victim(d), want)
		}
		if _, d := n.Sync(n.State, st.input(n, 370)); victim(d) != "writer" {
			t.Errorf("the budget is not asked again: %s", d.NoVictim)
		}
	}
}

// While the API server is away, or a pod has no figures, its usage must not come to look like growth.
func TestAGapIsNoGrowth(t *testing.T) {
	t.Parallel()
	for name, gap := range map[string]func(*Input){
		"no specifications": func(in *Input) { in.Pods = nil },
		"no figures":        func(in *Input) { in.Summary.Pods = nil },
	} {
		n := newNode(t, "nodefs.available<10Gi")
		n.Options = Cleave()
		st := story{room: gib, pods: []actor{{Pod: request("idle", "20Gi"), layer: always(20 * gib)}}, host: file(2*gib, 200, forever)}
		for second := range int64(300) {
			var d Decision
			in := st.input(n, second)
			if second > 10 && second < 220 {
				gap(&in)
			}
			if n.State, d = n.Sync(n.State, in); d.Victim != nil {
				t.Fatalf("%s: %s is evicted at second %d", name, victim(d), second)
			}
		}
	}
}

// The history that an engine up to version 9 has saved still names the cause.
func TestAnOldHistoryIsConverted(t *testing.T) {
	t.Parallel()
	n, early, late := newNode(t, "nodefs.available<10Gi"), start.Add(-20*time.Minute), start.Add(-time.Minute)
	n.Options, n.pods, n.stats = Cleave(), []Pod{request("idle", "30Gi"), {UID: "filler"}}, []PodStats{usage("idle", 30*gib), usage("filler", 6*gib)}
	n.Growth = map[Signal][]GrowthSample{
		NodeFSAvailable:                      {{At: early, AvailableBytes: 14 * gib}, {At: late, AvailableBytes: 9 * gib}},
		"nodefs ephemeral-storage of idle":   {{At: early, NobodysBytes: 30 * gib}},
		"nodefs ephemeral-storage of filler": {{At: early, NobodysBytes: gib}, {At: late, NobodysBytes: 6 * gib}},
	}
	d := n.disk(0, 9*gib)
	if want := (Grower{Kind: PodGrower, UID: "filler", Grown: 5 * gib, Since: early}); victim(d) != "filler" || len(d.Disks[0].Causes) != 1 || d.Disks[0].Causes[0] != want || n.Growth != nil {
		t.Errorf("%s is evicted for %+v", victim(d), d.Disks[0].Causes)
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
	if h := n.History[NodeFSAvailable]; len(h) > 24 {
		t.Errorf("%d samples", len(h))
	}
}

func TestLargerPodsHideNoWriter(t *testing.T) {
	t.Parallel()
	fill := steadily(50*mib, 200, forever)
	for want, st := range map[string]story{"writer": {pods: []actor{{Pod: named("writer"), layer: fill}}}, "none": {host: fill}} {
		st.room, st.seconds = gib, 230
		for i := range 40 {
			st.pods = append(st.pods, actor{Pod: request(fmt.Sprint(i), "2Gi"), layer: always(2 * gib)})
		}
		if _, d, _ := st.play(t); victim(d) != want || d.Outcome != Pressure {
			t.Errorf("%s is evicted (%s), want %s", victim(d), d.NoVictim, want)
		}
	}
}

// TestJustStarted_SYN43: what was written before the history began is no growth.
func TestJustStarted_SYN43(t *testing.T) {
	t.Parallel()
	for seconds, want := range map[int64]string{1: "SYN-43", 400: "OnlyWhoHelps"} {
		if _, d, _ := (story{room: -gib, seconds: seconds, pods: []actor{{Pod: request("large", "40Gi"), layer: always(40 * gib)}}}).play(t); d.NoVictim != want || len(d.Reclaim) == 0 {
			t.Errorf("after %d s: %s, %s, %v", seconds, victim(d), d.NoVictim, d.Reclaim)
		}
	}
}

// TestWriterIsEvicted: one pod uses most and is idle, until a writer outgrows it.
func TestWriterIsEvicted(t *testing.T) {
	t.Parallel()
	n := newNode(t, "nodefs.available<10Gi").with(Cleave())
	n.pods = []Pod{{UID: "large"}, {UID: "writer"}}
	var d Decision
	for i := range int64(27) {
		has := i * 3 * gib / 2
		if d = n.attributed(time.Duration(i)*LongestRest, 46*gib-has, usage("large", 30*gib), usage("writer", has)); i < 25 && d.Victim != nil {
			t.Fatalf("%s goes early", victim(d))
		}
	}
	if victim(d) != "writer" {
		t.Errorf("%s goes, and the writer writes on", victim(d))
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
	if d := pass(194, "neighbour", 2*gib, 130*mib); d.NoVictim != Measuring {
		t.Errorf("%s is evicted, %s", victim(d), d.NoVictim)
	}
}

// The neighbour writes fast and slows down. Then a new pod's init container crosses the threshold.
func TestANeighbourThatHasJustWrittenFastWaitsForANewPodsBurst(t *testing.T) {
	t.Parallel()
	n := newNode(t, "nodefs.available<10Gi").with(Cleave())
	n.pods, n.HoldFloor = []Pod{request("neighbour", "30Gi"), request("writer", "0")}, 1
	for second := int64(-180); second < 5; second++ {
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

// The only pass between two spikes comes right after one that saw the first.
func TestTwoSpikesAreNotOneShortage(t *testing.T) {
	t.Parallel()
	for firstEnds, want := range map[int64]string{203: "none", 207: "second"} {
		st := story{room: gib, pods: []actor{
			{Pod: named("first"), layer: file(2*gib, 200, firstEnds)},
			{Pod: named("second"), layer: file(3*gib, 207, forever)},
		}}
		n, _, _ := st.until(203).play(t)
		between := st.input(n, 203)
		between.Now = between.Now.Add(-time.Second / 2)
		n.State, _ = n.Sync(n.State, between)
		n.State, _ = n.Sync(n.State, st.input(n, 207))
		if _, d := n.Sync(n.State, st.input(n, 208)); victim(d) != want {
			t.Errorf("if the first ends at %d: %s is evicted, want %s", firstEnds, victim(d), want)
		}
	}
}
