package engine

import (
	"slices"
	"testing"
	"time"
)

// TestFewestEvictions: the kubelet would evict three pods before enough is free. The last of them
// alone is enough.
func TestFewestEvictions(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name string
		last int64 // what the last one has
		want string
	}{
		{"one is enough for all", 5 * gib, "last"},
		{"all together are not enough", gib, "none"},
		{"two are needed, the larger first", 4*gib - 1, "last"},
	} {
		n := newNode(t, "nodefs.available<10Gi").with(Cleave())
		n.pods = []Pod{{UID: "first"}, {UID: "second"}, {UID: "last", Priority: new(int32(9))}}
		n.stats = []PodStats{usage("first", gib), usage("second", gib/2), usage("last", tc.last)}
		if d := n.disk(0, 6*gib); victim(d) != tc.want || tc.want == "none" && d.NoVictim != "OnlyWhoHelps" {
			t.Errorf("%s: %s goes, %s", tc.name, victim(d), d.NoVictim)
		}
	}
}

// TestPriorityDecidesBetweenSimilarPods: on a real node the more important of two equal writers was
// evicted, because it had been measured a moment later.
func TestPriorityDecidesBetweenSimilarPods(t *testing.T) {
	t.Parallel()
	for minor, want := range map[int64]string{3 * gib: "minor", 2 * gib: "minor", gib + gib/2: "important"} {
		n := newNode(t, "nodefs.available<10Gi").with(Cleave())
		n.pods = []Pod{{UID: "minor"}, {UID: "important", Priority: new(int32(1000))}}
		n.stats = []PodStats{usage("minor", minor), usage("important", 5*gib)}
		if d := n.disk(0, 6*gib); victim(d) != want {
			t.Errorf("with %d bytes in the minor pod %s is evicted, want %s", minor, victim(d), want)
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
	if victim(d) != "large" && victim(d) != "writer" {
		t.Fatalf("%s goes: %s", victim(d), d.NoVictim)
	}
	if victim(d) != "writer" {
		t.Errorf("%s goes, and the writer writes on", victim(d))
	}
}

// TestInMoments: 100 MiB a second are written. A pod is evicted five seconds before the threshold;
// earlier only images are deleted.
func TestInMoments(t *testing.T) {
	t.Parallel()
	n := newNode(t, "nodefs.available<10Gi").with(Cleave())
	const second = 100 << 20
	went := int64(-1)
	for left := int64(20); left > 0 && went < 0; left-- {
		if d := n.measured(time.Duration(20-left)*time.Second, 10*gib+left*second, (20-left)*second); d.Victim != nil {
			went = left
			if line := d.Threshold.Value.Of(100 * gib); line.Value() <= 10*gib+left*second {
				t.Errorf("it goes for %s, which is not short", d.Threshold)
			}
		}
	}
	if went != 5 {
		t.Errorf("a pod goes %d s before the threshold is met", went)
	}
}

// measured runs a pass in which all usage is known, and the node's only pod has grown.
func (n *node) measured(after time.Duration, available, grown int64) Decision {
	return n.attributed(after, available, usage("pod", 40*gib+grown))
}

// attributed runs a pass in which the pods' usage is known, and the rest does not grow.
func (n *node) attributed(after time.Duration, available int64, pods ...PodStats) Decision {
	return n.unattributed(after, available, 0, pods...)
}

// unattributed runs a pass in which the usage outside the pods' figures has grown.
func (n *node) unattributed(after time.Duration, available, grown int64, pods ...PodStats) (d Decision) {
	s := Summary{NodeFS: disk(available), Pods: pods}
	in := Input{Now: start.Add(after), Layout: &n.layout, Pods: n.pods, Summary: &s, Unattributed: []Unattributed{{Signal: NodeFSAvailable, Bytes: gib + grown}}}
	n.State, d = n.Sync(n.State, in)
	return d
}

// leftAtEviction looks ten times a second at a disk with 1 GiB above its threshold, of which
// written(ms) is used, by the pod or by a pull. It returns what is left of that when the pod is evicted,
// or -1.
func leftAtEviction(n *node, byPod bool, written func(ms int64) int64) int64 {
	for ms := int64(0); ms < 30_000 && written(ms) <= gib; ms += 100 {
		grown := int64(0)
		if byPod {
			grown = written(ms)
		}
		if d := n.measured(time.Duration(ms)*time.Millisecond, 11*gib-written(ms), grown); d.Victim != nil {
			return gib - written(ms)
		}
	}
	return -1
}

// A writer that pauses between its bursts has no speed at most looks. It is evicted while there is
// room for the bursts of its last three seconds.
func TestBurstsAreSeenComing(t *testing.T) {
	t.Parallel()
	for _, period := range []int64{300, 700, 1000, 1100, 1300} {
		burst := 90 * mib * period / 1000
		left := leftAtEviction(newNode(t, "nodefs.available<10Gi").with(Cleave()), true, func(ms int64) int64 { return ms / period * burst })
		if left < (3000/period+1)*burst || left > 6*90*mib {
			t.Errorf("%d MiB every %d ms: evicted with %d MiB left", burst/mib, period, left/mib)
		}
	}
}

func TestOneLargeFileIsNoFill(t *testing.T) {
	t.Parallel()
	for name, written := range map[string]func(int64) int64{
		"at once":          func(ms int64) int64 { return min(1, ms/8000) * 900 * mib },
		"in a second":      func(ms int64) int64 { return min(1000, max(0, ms-8000)) * mib },
		"in three seconds": func(ms int64) int64 { return min(3000, max(0, ms-8000)) * mib / 4 },
		"in half a second": func(ms int64) int64 { return min(500, max(0, ms-8000)) * mib },
	} {
		if left := leftAtEviction(newNode(t, "nodefs.available<10Gi").with(Cleave()), true, written); left >= 0 {
			t.Errorf("%s: evicted with %d MiB left", name, left/mib)
		}
	}
}

// A pull ends just above the threshold. The largest pod has not grown, and stays.
func TestNoBystanderIsEvictedEarly(t *testing.T) {
	t.Parallel()
	n := newNode(t, "nodefs.available<10Gi").with(Cleave())
	if left := leftAtEviction(n, false, func(ms int64) int64 { return min(ms/10, 1000) * mib }); left >= 0 {
		t.Errorf("evicted with %d MiB left", left/mib)
	}
	if d := n.disk(31, 9*gib); victim(d) != "pod" {
		t.Errorf("below the threshold %s is evicted: %s", victim(d), d.NoVictim)
	}
}

// The kubelet's grace ends when cleave's does. If both evicted then, two pods could go.
func TestSoftEvictionIsAheadOfTheKubelet(t *testing.T) {
	t.Parallel()
	n := newNode(t, "", "nodefs.available<10Gi", "nodefs.available=1m").with(Cleave())
	for _, seconds := range []int{0, 54, 55} {
		if d := n.disk(seconds, 9*gib); (d.Victim != nil) != (seconds == 55) || d.Victim != nil && d.Threshold.Hard() {
			t.Errorf("after %d s %s is evicted for %s", seconds, victim(d), d.Threshold)
		}
	}
}

// Deleting a million files takes a while: no second pod is evicted for the inodes of the first.
// Bytes that are on their way are no inodes.
func TestInodesAreAwaited(t *testing.T) {
	t.Parallel()
	for freed, want := range map[Signal]string{NodeFSInodesFree: "none", NodeFSAvailable: "pod"} {
		n := newNode(t, "nodefs.inodesFree<1000").with(Cleave())
		n.stats = []PodStats{usage("pod", 500)}
		n.State = n.FreeingOf("first", freed, 5000, 900, start)
		d := n.pass(2, Summary{NodeFS: &FSStats{InodesFree: bytes(900), Inodes: bytes(9000)}, Pods: n.stats})
		if victim(d) != want || want == "none" && d.NoVictim != "AwaitFreed" {
			t.Errorf("%s is on its way: %s is evicted, %s", freed, victim(d), d.NoVictim)
		}
	}
}

// The kubelet has evicted the large pod, and its files are still being deleted.
func TestTheKubeletsEvictionIsAwaited(t *testing.T) {
	t.Parallel()
	n := newNode(t, "nodefs.available<10Gi").with(Cleave())
	n.pods, n.stats = []Pod{{UID: "small"}, {UID: "large"}}, []PodStats{usage("small", 2*gib), usage("large", 20*gib)}
	n.Growth[growthKey(NodeFSAvailable, Single, "large")] = []GrowthSample{{At: start.Add(-time.Minute), NobodysBytes: 20 * gib}}
	n.disk(0, 9*gib)
	n.pods, n.stats = n.pods[:1], n.stats[:1]
	if d := n.disk(2, 9*gib); d.NoVictim != "AwaitFreed" {
		t.Errorf("%s is evicted, %s", victim(d), d.NoVictim)
	}
	if d := n.disk(32, 9*gib); victim(d) != "small" {
		t.Errorf("the space did not come, and %s is evicted: %s", victim(d), d.NoVictim)
	}
}

// The large pod has ended before the shortage, and another one has used its space since.
func TestSpaceThatWasUsedAgainIsNotAwaited(t *testing.T) {
	t.Parallel()
	n := newNode(t, "nodefs.available<10Gi").with(Cleave())
	n.pods, n.stats = []Pod{{UID: "next"}}, []PodStats{usage("next", 21*gib)}
	n.Growth[growthKey(NodeFSAvailable, Single, "large")] = []GrowthSample{{At: start.Add(-time.Minute), NobodysBytes: 20 * gib}}
	n.disk(0, 11*gib)
	if d := n.disk(2, 9*gib); victim(d) != "next" {
		t.Errorf("%s is evicted, %s", victim(d), d.NoVictim)
	}
}

// 2 GiB a second are written, and no pod can be evicted. Images stay until the threshold is less
// than twice the margin of 2 GiB away.
func TestReclaimBeginsNearTheThreshold(t *testing.T) {
	t.Parallel()
	n := newNode(t, "nodefs.available<10Gi").with(Cleave())
	n.Horizon, n.pods = 10*time.Second, nil
	for i := range 10 {
		available := int64(31 - 2*i)
		if d := n.disk(i, available*gib); (len(d.Reclaim) > 0) != (available == 13) {
			t.Errorf("with %d GiB: %s, %v", available, d.Outcome, d.Reclaim)
		}
	}
}

// TestJustStarted_SYN43: a process without history reclaims, and evicts no pod for two minutes.
func TestJustStarted_SYN43(t *testing.T) {
	t.Parallel()
	n := newNode(t, "nodefs.available<10Gi").with(Cleave())
	n.Growth = nil
	for seconds, want := range map[int]string{0: "none", 60: "none", 119: "none", 120: "pod"} {
		state := State{}
		var d Decision
		for _, at := range slices.Compact([]int{0, seconds}) {
			s := Summary{NodeFS: disk(8 * gib), Pods: n.stats}
			state, d = n.Sync(state, Input{
				Now: start.Add(time.Duration(at) * time.Second), Layout: &n.layout, Pods: n.pods, Summary: &s,
				Unattributed: []Unattributed{{Signal: NodeFSAvailable}},
			})
		}
		if victim(d) != want || want == "none" && d.NoVictim != "SYN-43" || !slices.Contains(d.Reclaim, UnusedImages) {
			t.Errorf("after %d s: %s, %s, %v", seconds, victim(d), d.NoVictim, d.Reclaim)
		}
	}
}

// TestGrowthOfProtectedPods: a static pod uses up the inodes. No other pod is evicted for that, as
// for unattributed usage.
func TestGrowthOfProtectedPods(t *testing.T) {
	t.Parallel()
	n := newNode(t, "nodefs.inodesFree<1000").with(Cleave())
	n.Growth = map[Signal][]GrowthSample{ImageFSAvailable: {{At: start.Add(-time.Hour)}}}
	n.pods = []Pod{{UID: "static", Static: true}, {UID: "pod"}}
	var d Decision
	for i, free := range []int64{5000, 900} {
		s := Summary{NodeFS: &FSStats{InodesFree: bytes(free), Inodes: bytes(9000)}, Pods: []PodStats{usage("static", 7000-free), usage("pod", 500)}}
		n.State, d = n.Sync(n.State, Input{
			Now: start.Add(time.Duration(i) * time.Minute), Layout: &n.layout, Pods: n.pods, Summary: &s, Unattributed: []Unattributed{{Signal: NodeFSInodesFree, Bytes: 100}},
		})
	}
	if victim(d) != "none" || d.NoVictim != "HoldFire" || d.Hold.NobodysBytes != 4100 {
		t.Errorf("%s goes, %s, %+v", victim(d), d.NoVictim, d.Hold)
	}
}

// A process of the host takes 600 inodes in five minutes. Four pods of 200 would be evicted one
// after the other, and the disk would be short all the same.
func TestSmallPodsStayForOutsideGrowth(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, minReclaim, want string
		largest                int64
	}{
		{"small pods", "", "none", 201},
		{"one that makes room for long", "", "a", 2000},
		{"the kubelet would want more", "nodefs.inodesFree=3000", "a", 201},
	} {
		n := newNode(t, "nodefs.inodesFree<1000", "", "", tc.minReclaim).with(Cleave())
		n.HoldFloor = 1
		n.Growth = nil
		n.pods = []Pod{{UID: "a"}, {UID: "b"}, {UID: "c"}, {UID: "d"}}
		stats := []PodStats{usage("a", tc.largest), usage("b", 200), usage("c", 200), usage("d", 200)}
		var d Decision
		for i := range int64(2) {
			s := Summary{NodeFS: &FSStats{InodesFree: bytes(1590 - i*600), Inodes: bytes(9000)}, Pods: stats}
			n.State, d = n.Sync(n.State, Input{
				Now: start.Add(time.Duration(i) * 5 * time.Minute), Layout: &n.layout, Pods: n.pods, Summary: &s,
				Unattributed: []Unattributed{{Signal: NodeFSInodesFree, Bytes: i * 600}},
			})
		}
		if victim(d) != tc.want {
			t.Errorf("%s: %s is evicted, %s", tc.name, victim(d), d.NoVictim)
		}
	}
}

// TestADiskWithoutAThreshold is reclaimed from cleave's own line on, and no pod is evicted for it.
func TestADiskWithoutAThreshold(t *testing.T) {
	t.Parallel()
	n := newNode(t, "nodefs.available<10Gi").with(Cleave()).settled(Detected{ImageApart: true})
	for available, want := range map[int64]Outcome{11 * gib: Calm, 9 * gib: Foreseen} {
		d := n.pass(0, Summary{NodeFS: disk(50 * gib), ImageFS: disk(available)})
		if d.Outcome != want || d.Victim != nil || want == Foreseen && (!slices.Contains(d.Reclaim, UnusedImages) || *d.NeedBytes <= 0) {
			t.Errorf("%d GiB: %s, %s, %v", available/gib, d.Outcome, victim(d), d.Reclaim)
		}
	}
}

// TestMinimumReclaimEvictsNoPod before the kubelet can have seen that a threshold was met: it would
// not ask for more either.
func TestMinimumReclaimEvictsNoPod(t *testing.T) {
	t.Parallel()
	n := newNode(t, "nodefs.available<10Gi", "", "", "nodefs.available=10Gi").with(Cleave())
	if d := n.disk(0, 9*gib); victim(d) != "pod" {
		t.Fatalf("%s goes", victim(d))
	}
	if d := n.disk(2, 11*gib); d.Victim != nil || d.NoVictim != "JudgeOwnFilesystem" {
		t.Errorf("%s goes for a minimum reclaim, %s", victim(d), d.NoVictim)
	}
	if d := n.disk(12, 11*gib); victim(d) != "pod" {
		t.Errorf("%s is evicted where the kubelet would evict another pod", victim(d))
	}
}

// TestNoNeighbourGoesForAForecast: a pod that ranks last writes until just short of the threshold,
// where the kubelet evicts no pod. Its idle neighbour ranks first, and stays. The writer itself would
// be evicted early.
func TestNoNeighbourGoesForAForecast(t *testing.T) {
	t.Parallel()
	const step = gib / 64 // in a second
	for priority, want := range map[int32]string{1000: "none", -1: "writer"} {
		n := newNode(t, "nodefs.available<10Gi").with(Cleave())
		n.pods = []Pod{{UID: "neighbour"}, {UID: "writer", Priority: &priority}}
		got := "none"
		for i := int64(0); i < 200 && got == "none"; i++ {
			got = victim(n.attributed(time.Duration(i)*time.Second, 10*gib+(200-i)*step, usage("neighbour", 20*gib), usage("writer", i*step)))
		}
		if got != want {
			t.Errorf("with a writer of priority %d, %s is evicted, want %s", priority, got, want)
		}
	}
}

// A neighbour has taken most of the disk and is idle. Then a slow writer takes the rest.
func TestAPodThatHasStoppedWritingIsNotTheWriter(t *testing.T) {
	t.Parallel()
	const (
		step        = gib / 512 // in a second
		writerBegan = 170
		metAt       = 200
	)
	for _, tc := range []struct {
		name              string
		neighbour, writer int32 // priorities
		stops             int64 // when the writer does
		file              int64 // what the neighbour adds at once, shortly before that
		want              string
	}{
		{"the neighbour ranks first, and the writer stops short of the threshold", 0, 1000, metAt - 1, 0, "none"},
		{"the same with a small file of the neighbour's", 0, 1000, metAt - 1, 2 * step, "none"},
		{"the same with a large one", 0, 1000, metAt - 1, 20 * step, "none"},
		{"the writer ranks first, and goes on", 1000, 0, 2 * metAt, 0, "writer"},
	} {
		n := newNode(t, "nodefs.available<10Gi").with(Cleave())
		n.pods = []Pod{{UID: "neighbour", Priority: &tc.neighbour}, {UID: "writer", Priority: &tc.writer}}
		got := "none"
		for i := int64(0); i < metAt+30 && got == "none"; i++ {
			held, written := int64(0), max(0, min(i, tc.stops)-writerBegan)*step
			if i >= writerBegan-5 {
				held = 20 * gib
			}
			if i >= metAt-4 {
				held += tc.file
			}
			got = victim(n.attributed(time.Duration(i)*time.Second, 30*gib+tc.file+(metAt-writerBegan)*step-held-written, usage("neighbour", held), usage("writer", written)))
		}
		if got != tc.want {
			t.Errorf("%s: %s is evicted, want %s", tc.name, got, tc.want)
		}
		samples := 0
		for _, list := range n.State.Growth {
			samples += len(list)
		}
		if most := growthSamples + 2*podSamples + 3*5; samples > most {
			t.Errorf("%s: %d samples are kept, want at most %d", tc.name, samples, most)
		}
	}
}

// A neighbour of high priority has most of the disk, and grows. Evicting the other writer, as the
// kubelet would, ends the shortage.
func TestAWriterIsNotSparedAtTheCostOfAProtectedPod(t *testing.T) {
	t.Parallel()
	const began, speed = 170, mib // of the neighbour
	for name, written := range map[string]func(seconds int64) int64{
		"one burst":     func(s int64) int64 { return min(s, 1) * 100 * mib },
		"twice as fast": func(s int64) int64 { return s * 2 * speed },
		"half as fast":  func(s int64) int64 { return s * speed / 2 },
	} {
		n := newNode(t, "nodefs.available<10Gi").with(Cleave())
		n.pods = []Pod{{UID: "neighbour", Priority: new(int32(1000))}, {UID: "writer"}}
		got := "none"
		for i := int64(0); i < 2*began && got == "none"; i++ {
			own := written(max(0, i-began))
			got = victim(n.attributed(time.Duration(i)*time.Second, 10*gib+(began+60-i)*speed-own, usage("neighbour", 20*gib+i*speed), usage("writer", own)))
		}
		if got != "writer" {
			t.Errorf("%s: %s is evicted", name, got)
		}
	}
}

// A pod of high priority crosses the threshold with one file. Its neighbour ranks first, and only logs.
func TestNoBystanderGoesForASpikeThatTheKubeletMayMiss(t *testing.T) {
	t.Parallel()
	const began = 170
	for lasts, want := range map[int64]int64{3: -1, 9: -1, 60: 10} {
		n := newNode(t, "nodefs.available<10Gi").with(Cleave())
		n.pods = []Pod{{UID: "neighbour"}, {UID: "writer", Priority: new(int32(1000))}}
		got := int64(-1)
		for i := int64(0); i < began+30 && got < 0; i++ {
			file, logs := int64(0), i<<10
			if i >= began && i < began+lasts {
				file = 130 * mib
			}
			d := n.attributed(time.Duration(i)*time.Second, 10*gib+100*mib-file-logs, usage("neighbour", 20*gib+logs), usage("writer", file))
			if victim(d) == "neighbour" {
				got = i - began
			}
		}
		if got != want {
			t.Errorf("a spike of %d s: the neighbour is evicted after %d s, want %d (-1 for never)", lasts, got, want)
		}
	}
}

// A pod crosses the threshold with one file, which is in its usage some seconds later. Meanwhile only
// its neighbour, which ranks behind it, seems to be worth evicting.
func TestABurstIsAttributedBeforeAPodIsEvicted(t *testing.T) {
	t.Parallel()
	const began, file = 170, 80 * mib
	for _, tc := range []struct{ late, below, neighbourSpeed, neighbourBegan int64 }{
		{1, 40 * mib, 0, 1}, {4, 40 * mib, 0, 1}, {2, mib, 200 << 10, 1}, {2, 30 * mib, 6 * mib, 1}, {2, 40 * mib, 0, began - 3},
	} {
		n := newNode(t, "nodefs.available<10Gi").with(Cleave())
		n.pods, n.HoldFloor = []Pod{{UID: "neighbour", Priority: new(int32(1000))}, {UID: "writer"}}, 1
		got := "none"
		for i := int64(0); i < began+30 && got == "none"; i++ {
			held, written, measured := min(i/tc.neighbourBegan, 1)*20*gib+i*tc.neighbourSpeed, int64(0), int64(0)
			if i >= began {
				written = file
			}
			if i >= began+tc.late {
				measured = file
			}
			available := 30*gib + began*tc.neighbourSpeed + file - tc.below - held - written
			got = victim(n.unattributed(time.Duration(i)*time.Second, available, written-measured, usage("neighbour", held), usage("writer", measured)))
		}
		if got != "writer" {
			t.Errorf("%+v: %s is evicted", tc, got)
		}
	}
}

// A pod writes steadily, within its request. Its neighbour has none, and has taken the rest of the disk.
func TestAPodWithinItsRequestIsNotEvictedForWhatItMayWrite(t *testing.T) {
	t.Parallel()
	const began, speed = 170, 4 * mib
	for seconds, want := range map[int64]string{19: "none", 25: "neighbour"} { // it has room for 20
		n := newNode(t, "nodefs.available<10Gi").with(Cleave())
		n.pods = []Pod{{UID: "neighbour"}, request("writer", "30Gi")}
		got := "none"
		for i := int64(0); i < began+60 && got == "none"; i++ {
			written := min(max(0, i-began), seconds) * speed
			got = victim(n.attributed(time.Duration(i)*time.Second, 10*gib+20*speed-written, usage("neighbour", 100*mib), usage("writer", 20*gib+written)))
		}
		if got != want {
			t.Errorf("it writes for %d s: %s is evicted, want %s", seconds, got, want)
		}
	}
}

// A pod of high priority writes steadily, and stops short of the threshold.
func TestNoEarlyEvictionForRoomThatAPodOfLowerPriorityHasTaken(t *testing.T) {
	t.Parallel()
	const began, speed = 170, 4 * mib
	for taken, want := range map[int64]string{86 * mib: "none", 0: "writer"} {
		n := newNode(t, "nodefs.available<10Gi").with(Cleave())
		n.pods = []Pod{{UID: "minor"}, {UID: "writer", Priority: new(int32(1000))}}
		got := "none"
		for i := int64(0); i < began+60 && got == "none"; i++ {
			written, file := min(max(0, i-began), 19)*speed, min(i/began, 1)*taken
			got = victim(n.attributed(time.Duration(i)*time.Second, 10*gib+20*speed+taken-file-written, usage("minor", mib+file), usage("writer", 20*gib+written)))
		}
		if got != want {
			t.Errorf("the other pod has taken %d MiB: %s is evicted, want %s", taken/mib, got, want)
		}
	}
}

func TestTurnedAway(t *testing.T) {
	t.Parallel()
	c := Config{Options: Cleave(), TransitionPeriod: 5 * time.Minute}
	gone := func(owners ...string) (s State) {
		for i, owner := range owners {
			s = s.Evicted(Eviction{UID: owner, Owner: owner}, start.Add(time.Duration(i)*time.Second))
		}
		return s
	}
	for _, tc := range []struct {
		name  string
		s     State
		owner string
		until time.Duration // 0 for not at all
	}{
		{"no eviction", State{}, "ReplicaSet a", 0},
		{"its last pod went", gone("ReplicaSet a"), "ReplicaSet a", 5 * time.Minute},
		{"twice", gone("ReplicaSet a", "ReplicaSet a"), "ReplicaSet a", 10*time.Minute + time.Second},
		{"another's went", gone("ReplicaSet a"), "ReplicaSet b", 0},
		{"those of two went", gone("ReplicaSet a", "ReplicaSet b"), "ReplicaSet c", 0},
		{"two without an owner went", gone("", ""), "Job c", 0},
		{"it has no other place, and waits", gone("DaemonSet a"), "DaemonSet a", 5 * time.Minute},
		{"no owner", gone(""), "", 0},
	} {
		bar := c.TurnedAway(tc.s, tc.owner, start.Add(2*time.Second))
		if (bar != nil) != (tc.until > 0) || bar != nil && !bar.Until.Equal(start.Add(tc.until)) {
			t.Errorf("%s: %+v", tc.name, bar)
		}
		if late := c.TurnedAway(tc.s, tc.owner, start.Add(tc.until+time.Second)); late != nil {
			t.Errorf("%s: for ever: %+v", tc.name, late)
		}
	}
}

// TestSoftThresholdAddsNoHardOne: on one disk a soft threshold of the kubelet's lies above the hard
// one, and waits.
func TestSoftThresholdAddsNoHardOne(t *testing.T) {
	t.Parallel()
	ours, _ := Margin{}.Above(thresholds(t, "nodefs.available<10Gi,imagefs.available<12Gi", "nodefs.available<20Gi", "nodefs.available=5m"), Single,
		Observations{NodeFSAvailable: {Capacity: 100 * gib}, ImageFSAvailable: {Capacity: 100 * gib}})
	for _, o := range ours {
		if want := map[bool]int64{true: 12 * gib, false: 20 * gib}[o.Hard()]; o.Value.Quantity.Value() != want {
			t.Errorf("%s", o)
		}
	}
}

// A pod within its request writes steadily across the threshold, and deletes it all three seconds later.
// The kubelet, which looks every ten seconds, often misses that.
func TestNoBystanderGoesAtOnceForAnotherPodsSteadyFill(t *testing.T) {
	t.Parallel()
	const began, speed = 170, 10 * mib
	for seconds, want := range map[int64]string{13: "none", 30: "neighbour"} { // it has room for 10
		n := newNode(t, "nodefs.available<10Gi").with(Cleave())
		n.pods = []Pod{{UID: "neighbour"}, request("writer", "1Gi")}
		got := "none"
		for i := int64(0); i < began+60 && got == "none"; i++ {
			written := max(0, i-began) * speed
			if i > began+seconds {
				written = 0
			}
			got = victim(n.attributed(time.Duration(i)*time.Second, 10*gib+10*speed-mib-written, usage("neighbour", 20*gib), usage("writer", written)))
		}
		if got != want {
			t.Errorf("it writes for %d s: %s is evicted, want %s", seconds, got, want)
		}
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

// Logs trickle, and the burst of a pod is not attributed yet. That is no daemon that fills the disk.
func TestNoPodGoesForAnUnattributedSpikeBesideATrickle(t *testing.T) {
	t.Parallel()
	n := newNode(t, "nodefs.available<10Gi").with(Cleave())
	n.HoldFloor, n.pods = 1, []Pod{{UID: "neighbour"}, request("writer", "1Gi")}
	for i := int64(0); i <= 200; i += 10 {
		var burst int64
		if i == 200 {
			burst = 130 * mib
		}
		if d := n.unattributed(time.Duration(i)*time.Second, 10*gib+100*mib-i<<10-burst, burst, usage("neighbour", 2*gib+i<<10), usage("writer", 0)); burst > 0 && d.NoVictim != "Spike" {
			t.Errorf("%s is evicted, %s", victim(d), d.NoVictim)
		}
	}
}

// Both pods have come since the pods were last sampled, which is every 30 s.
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

// A pod writes as soon as it has started, and is measured 8 s later. Its neighbour is idle.
func TestNoPodGoesForANewPodThatIsNotMeasuredYet(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		speed            int64
		request, evicted string
	}{{10 * mib, "30Gi", "writer"}, {30 * mib, "30Gi", "writer"}, {80 * mib, "30Gi", "writer"}, {30 * mib, "0", "none"}} {
		for _, unknown := range []PodStats{{}, {UID: "writer"}, {UID: "writer", Containers: []ContainerStats{{Name: "c"}}}} {
			n := newNode(t, "nodefs.available<10Gi").with(Cleave())
			n.pods, n.HoldFloor = []Pod{request("neighbour", c.request)}, 1
			for i := range time.Duration(18) {
				n.attributed(10*i*time.Second, 30*gib+40*mib-min(int64(i), 1)*20*gib, usage("neighbour", min(int64(i), 1)*20*gib))
			}
			n.pods = append(n.pods, request("writer", "0"))
			var d Decision
			for i := int64(0); i < 10 && d.Victim == nil; i++ {
				written := min(i*c.speed, 80*mib)
				writer, nobodys := unknown, written
				if i > 8 {
					writer, nobodys = usage("writer", written), 0
				}
				d = n.unattributed(time.Duration(180+i)*time.Second, 10*gib+40*mib-written, nobodys, usage("neighbour", 20*gib), writer)
			}
			if victim(d) != c.evicted {
				t.Errorf("%+v, with the figures %+v: %s is evicted, %s", c, unknown, victim(d), d.NoVictim)
			}
		}
	}
}

// A pod without a request crosses the threshold by 40 MiB with one file. Its eviction is enough,
// whatever the usage outside of pods did in the minutes before.
func TestAProtectedPodStaysWhereAnotherIsEnough(t *testing.T) {
	t.Parallel()
	for name, nobodys := range map[string]func(sample int64) int64{
		"a deleted pod was still counted":  func(i int64) int64 { return -600 * mib * (1 - min(i%5, 1)) },
		"a new pod was not counted yet":    func(i int64) int64 { return 2 * gib * (1 - min(i%5, 1)) },
		"one large file was written":       func(i int64) int64 { return gib * min(i/7, 1) },
		"the host's logs have grown a bit": func(i int64) int64 { return 15 * mib * min(i, 9) },
	} {
		n := newNode(t, "nodefs.available<10Gi").with(Cleave())
		n.pods, n.HoldFloor, n.Growth = []Pod{request("neighbour", "30Gi")}, 1, nil
		for i := range int64(10) {
			n.unattributed(time.Duration(i)*growthApart, 10*gib+40*mib, nobodys(i), usage("neighbour", 20*gib))
		}
		n.pods = append(n.pods, Pod{UID: "writer"})
		var d Decision
		for i := time.Duration(0); i < 12 && d.Victim == nil; i++ {
			writer, late := usage("writer", 80*mib), int64(0)
			if i < 9 {
				writer, late = PodStats{}, 80*mib
			}
			d = n.unattributed((280+i)*time.Second, 10*gib-40*mib, nobodys(9)+late, usage("neighbour", 20*gib), writer)
		}
		if victim(d) != "writer" {
			t.Errorf("%s: %s is evicted, %s", name, victim(d), d.NoVictim)
		}
	}
}

// A burst is in no pod's figures. The kubelet would first evict the pod that may hold it. If it is in
// that pod's ended containers, the neighbour stays for good, unless it fills the disk itself.
func TestANeighbourWaitsForTheKubeletToTryTheOthers(t *testing.T) {
	t.Parallel()
	const never = 600
	layers := []VolumeStats{{Name: EndedLayers, FSStats: FSStats{UsedBytes: bytes(80 * mib)}}}
	ended, afterInit := PodStats{UID: "writer", Volumes: layers}, usage("writer", 4096)
	afterInit.Volumes = layers
	for name, c := range map[string]struct {
		request string
		writer  PodStats
		// The neighbour writes speed a second from the burst on, and is found to have written file then.
		speed, file, nobodys, want int64
	}{
		"not measured":       {request: "30Gi", writer: PodStats{UID: "writer"}, want: 30},
		"measured too early": {request: "30Gi", writer: usage("writer", 4096), want: 30},
		"being deleted":      {request: "30Gi", nobodys: 80 * mib, want: 30},
		"init container":     {request: "30Gi", writer: afterInit, want: never},
		"beside a trickle":   {request: "30Gi", writer: afterInit, speed: mib / 4, want: never},
		"beside a slow fill": {request: "30Gi", writer: afterInit, speed: 5 * mib, want: 56}, // until the layer is a quarter of the shortfall
		"after a large file": {request: "30Gi", writer: afterInit, file: 200 * mib, want: never},
		"beside a fill":      {request: "30Gi", writer: afterInit, speed: 50 * mib, want: 4},
		"crashed":            {request: "0", writer: ended, want: never},
		"no protection":      {request: "0", writer: afterInit, want: 5},
	} {
		n := newNode(t, "nodefs.available<10Gi").with(Cleave())
		n.pods, n.HoldFloor = []Pod{request("neighbour", c.request), request("writer", "0")}, 1
		second := int64(-180)
		for ; second < never; second++ {
			begun, written := min(max(second+1, 0), 1), max(second, 0)*c.speed
			if begun > 0 && c.writer.UID == "" {
				n.pods = n.pods[:1]
			}
			neighbour := usage("neighbour", 20*gib+written+begun*c.file)
			if n.unattributed(time.Duration(180+second)*time.Second, 10*gib+(40-80*begun)*mib-written, begun*c.nobodys, neighbour, c.writer).Victim != nil {
				break
			}
		}
		if second != c.want {
			t.Errorf("%s: a pod is evicted after %d s, want %d", name, second, c.want)
		}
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
