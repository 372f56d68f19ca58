package engine

import (
	"slices"
	"testing"
	"time"
)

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

func TestNoPodIsEvictedAboveTheLine(t *testing.T) {
	t.Parallel()
	for name, written := range map[string]func(int64) int64{
		"at once":          func(ms int64) int64 { return min(1, ms/8000) * 900 * mib },
		"steadily":         func(ms int64) int64 { return ms / 10 * mib },
		"in bursts":        func(ms int64) int64 { return ms / 700 * 63 * mib },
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
	n.History[NodeFSAvailable][0].Pods = map[string]PodShare{"large": {Evictable: 20 * gib}}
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
	n.History[NodeFSAvailable][0].Pods = map[string]PodShare{"large": {Evictable: 20 * gib}}
	n.disk(0, 11*gib)
	n.stats = []PodStats{usage("next", 23*gib)}
	n.disk(2, 9*gib)
	if d := n.disk(7, 9*gib); victim(d) != "next" {
		t.Errorf("%s is evicted, %s", victim(d), d.NoVictim)
	}
}

// The GiB of an image may have arrived unseen, among a writer's own.
func TestADeletionIsAwaitedUntilAsMuchIsWritten(t *testing.T) {
	t.Parallel()
	n := newNode(t, "nodefs.available<10Gi").with(Cleave())
	n.disk(0, 20*gib)
	n.State = n.Freeing(NodeFSAvailable, gib, 20*gib, start)
	for i, want := range []int64{gib / 2, 0} {
		available := 20*gib - int64(i+1)*gib/2
		n.disk(i+1, available)
		if got := n.OnItsWay(n.State, NodeFSAvailable, Observations{NodeFSAvailable: {Available: available}}, start.Add(3*time.Second)); got != want {
			t.Errorf("with %d MiB available %d are awaited, want %d", available/mib, got/mib, want/mib)
		}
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

// TestADiskWithoutAThreshold is reclaimed from cleave's own line on, long before a pod is evicted for it.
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

// The minimum reclaim is deleted, but no pod goes for it.
func TestMinimumReclaimEvictsNoPod(t *testing.T) {
	t.Parallel()
	n := newNode(t, "nodefs.available<10Gi", "", "", "nodefs.available=10Gi").with(Cleave())
	if d := n.disk(0, 9*gib); victim(d) != "pod" || *d.NeedBytes != 13*gib {
		t.Fatalf("%s goes, after %d bytes of garbage", victim(d), *d.NeedBytes)
	}
	for _, seconds := range []int{2, 12} {
		wantOutcome(t, n.disk(seconds, 11*gib), Calm)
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
