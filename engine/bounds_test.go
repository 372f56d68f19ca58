package engine

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"
)

// looks plays a node: one pass, ten seconds apart, for each pair of bytes available and bytes
// unattributed on nodefs.
func (n *node) looks(t *testing.T, passes ...[2]int64) Decision {
	t.Helper()
	var d Decision
	for i, p := range passes {
		s := Summary{NodeFS: disk(p[0]), Pods: n.stats}
		in := Input{
			Now: start.Add(time.Duration(i) * 10 * time.Second), Layout: &n.layout, Pods: n.pods, Summary: &s,
			Unattributed: []Unattributed{{Signal: NodeFSAvailable, Bytes: p[1], Who: []Suspect{{Name: "backup", Bytes: p[1]}}}},
		}
		n.State, d = n.Sync(n.State, in)
	}
	return d
}

func TestOptionHoldFire_GAP9(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		unattributed, left int64
		want               string
	}{
		{20 * gib, 8 * gib, "none HoldFire"},
		{11 * gib, 8 * gib, "pod "}, // 11 of 22 GiB: not more than half
		{12 * gib, 8 * gib, "none HoldFire"},
		{24 * gib, 4 * gib, "pod "}, // below the floor, half of 10 GiB
	} {
		n := newNode(t, "nodefs.available<10Gi")
		n.Options.HoldFire = true
		d := n.looks(t, [2]int64{30 * gib, 5 * gib}, [2]int64{tc.left, 5*gib + tc.unattributed})
		if got := victim(d) + " " + d.NoVictim; got != tc.want || len(d.Reclaim) == 0 {
			t.Errorf("%+v: %s, %v", tc, got, d.Reclaim)
		}
		if h := d.Hold; h == nil || h.GrewBytes != 30*gib-tc.left || h.NobodysBytes != tc.unattributed || h.Who[0].Name != "backup" || !h.Since.Equal(start) {
			t.Errorf("%+v: %+v", tc, d.Hold)
		}
	}
}

// storm evicts the only pod of an owner again and again, once a minute, and returns the minutes of
// the evictions.
func storm(t *testing.T, o Options, owner string, minutes int, available int64) string {
	t.Helper()
	n := newNode(t, "nodefs.available<10Gi").with(o)
	var went []string
	for i := range minutes {
		n.pods = []Pod{{UID: fmt.Sprintf("pod-%d", i), Owner: owner}}
		n.stats = []PodStats{usage(n.pods[0].UID, 3*gib)}
		n.Options.AwaitFreed = false // the last one's space is used again at once
		d := n.disk(60*i, available)
		if d.Victim != nil {
			went = append(went, fmt.Sprint(i))
			n.State = n.Evicted(*d.Victim, start.Add(time.Duration(i)*time.Minute))
		}
	}
	return strings.Join(went, " ")
}

func TestOptionBreakStorms(t *testing.T) {
	t.Parallel()
	option := func(o *Options) { o.BreakStorms = true }
	var limits Options
	option(&limits)
	for o, want := range map[Options]string{
		{}: "0 1 2 3 4 5 6 7 8",
		// Rests of 1, 2 and 4 minutes, then the cap of 4 within an hour.
		limits: "0 1 3 7",
		// cleave's policy has no limits for an owner.
		Cleave(): "0 1 2 3 4 5 6 7 8",
	} {
		if got := storm(t, o, "ReplicaSet web", 9, 8*gib); got != want {
			t.Errorf("with %+v pods went at %s, want %s", o, got, want)
		}
	}
	if got := storm(t, limits, "ReplicaSet web", 75, 8*gib); got != "0 1 3 7 60 63 67 71" {
		t.Errorf("went at %s", got)
	}
	// A pod without an owner is not recreated; only the node's cap applies.
	if got := len(strings.Fields(storm(t, Cleave(), "", 50, 8*gib))); got != 30 {
		t.Errorf("%d of 50 went", got)
	}

	// While the next pod has to wait, no other pod is evicted in its place. Below the floor one is.
	for _, tc := range []struct {
		available int64
		want      string
		barred    int
	}{{8 * gib, "none", 1}, {4 * gib, "innocent", 1}} {
		n := newNode(t, "nodefs.available<10Gi").with(limits)
		n.pods = []Pod{{UID: "again", Owner: "ReplicaSet web"}, {UID: "innocent"}}
		n.stats = []PodStats{usage("again", 7*gib), usage("innocent", 1)}
		n.State = n.Evicted(Eviction{UID: "before", Owner: "ReplicaSet web"}, start)
		d := n.disk(30, tc.available)
		if victim(d) != tc.want || len(d.Barred) != tc.barred || tc.barred > 0 && (d.Barred[0].Why != BackOff || !d.Barred[0].Until.Equal(start.Add(time.Minute))) {
			t.Errorf("%d: %s, %+v", tc.available, victim(d), d.Barred)
		}
	}

	// Pods above their own limits are no exception.
	limited := newNode(t, "nodefs.available<1Gi").with(Cleave())
	limited.LimitIsolation = true
	limited.pods = []Pod{{UID: "pod", Owner: "ReplicaSet web", Containers: []Container{{Name: "c", Limits: Amounts{EphemeralStorage: q("1Gi")}}}}}
	limited.stats = []PodStats{{UID: "pod", EphemeralStorage: &FSStats{UsedBytes: bytes(2 * gib)}}}
	if d := limited.disk(0, 50*gib); len(d.Limits) != 1 {
		t.Fatalf("%+v", d)
	}
	limited.State = limited.Evicted(Eviction{UID: "before", Owner: "ReplicaSet web"}, start)
	if d := limited.disk(10, 50*gib); len(d.Limits) != 0 || len(d.Barred) != 1 {
		t.Errorf("%+v", d)
	}
}

func TestOptionAwaitFreed_GAP17_GAP32(t *testing.T) {
	t.Parallel()
	story := func(seconds int, freed, available int64) func(Options) string {
		return func(o Options) string {
			n := newNode(t, "nodefs.available<10Gi").with(o)
			n.disk(0, 8*gib)
			n.State = n.Freeing(NodeFSAvailable, freed, 8*gib, start)
			d := n.disk(seconds, available)
			return victim(d) + " " + d.NoVictim
		}
	}
	option := func(o *Options) { o.AwaitFreed = true }
	twice(t, option, story(1, 5*gib, 8*gib), "pod ", "none AwaitFreed")
	twice(t, option, story(29, 5*gib, 9*gib), "pod ", "none AwaitFreed") // 1 of 5 GiB was freed
	twice(t, option, story(30, 5*gib, 8*gib), "pod ", "pod ")            // waited long enough
	twice(t, option, story(1, gib, 8*gib), "pod ", "pod ")               // it would not be enough

	n := newNode(t, "nodefs.available<10Gi").with(Cleave())
	d := n.disk(0, 8*gib)
	n.State = n.Freeing(NodeFSAvailable, 5*gib, 8*gib, start)
	if ok, still := n.Resolved(n.State, d, &Summary{NodeFS: disk(8 * gib)}); !ok {
		t.Errorf("the pod dies for space that is arriving: %v", still)
	}
	if n.disk(5, 14*gib); len(n.Freed) != 0 {
		t.Errorf("it has arrived and is waited for: %+v", n.Freed)
	}
}

// TestArrivalsCountOnce_GAP17: 5 GiB were freed twice while 2 GiB were available, so 12 will be.
// However much of it is free already, and whenever it was noted, no pod is evicted while the rest
// is awaited.
func TestArrivalsCountOnce_GAP17(t *testing.T) {
	t.Parallel()
	for _, second := range []int64{2, 3, 5} { // available when the second was freed
		for _, looks := range [][]int64{{2}, {5}, {6}, {7}, {8}, {9}, {6, 7, 8, 9}} {
			n := newNode(t, "nodefs.available<10Gi").with(Cleave())
			n.disk(0, 2*gib)
			n.State = n.Freeing(NodeFSAvailable, 5*gib, 2*gib, start)
			n.State = n.Freeing(ImageFSAvailable, 5*gib, second*gib, start.Add(time.Second)) // one disk, by its other name
			for i, available := range looks {
				low := Summary{NodeFS: disk(available * gib), ImageFS: disk(available * gib)}
				d := n.pass(2+i, low)
				if want := (12 - available) * gib; d.Victim != nil || d.NoVictim != "AwaitFreed" || d.AwaitedBytes != want {
					t.Errorf("noted at 2 and %d, %v, look %d: %s goes, %d awaited of %d", second, looks, i, victim(d), d.AwaitedBytes, want)
				}
			}
		}
	}

	// The first 5 GiB are no longer awaited; those of the second are still to come.
	n := newNode(t, "nodefs.available<10Gi").with(Cleave())
	n.disk(0, 2*gib)
	n.State = n.Freeing(NodeFSAvailable, 5*gib, 2*gib, start)
	n.State = n.Freeing(NodeFSAvailable, 5*gib, 2*gib, start.Add(20*time.Second))
	if d := n.disk(35, 7*gib); d.AwaitedBytes != 5*gib || len(n.Freed) != 1 {
		t.Errorf("%d awaited, %+v", d.AwaitedBytes, n.Freed)
	}
	if d := n.disk(50, 7*gib); victim(d) != "pod" {
		t.Errorf("it never came, and %s goes", victim(d))
	}
}

// TestGAP17_AvailableSpaceIsNotAwaited: a pod's 5 GiB were freed and other pods used them; what
// another pod had on that disk is still to come.
func TestGAP17_AvailableSpaceIsNotAwaited(t *testing.T) {
	t.Parallel()
	n := newNode(t, "nodefs.available<10Gi").with(Cleave())
	n.disk(0, 2*gib)
	n.State = n.FreeingOf("a", NodeFSAvailable, 5*gib, 2*gib, start)
	n.State = n.FreeingOf("b", ImageFSAvailable, 9*gib, 2*gib, start) // one disk, by its other name
	low := Summary{NodeFS: disk(2 * gib), ImageFS: disk(2 * gib)}
	if d := n.pass(1, low); d.AwaitedBytes != 14*gib {
		t.Errorf("at first %d awaited: %+v", d.AwaitedBytes, n.Freed)
	}
	if n.State = n.Arrived("another-pod"); n.pass(2, low).AwaitedBytes != 14*gib {
		t.Errorf("another pod's arrival counts: %+v", n.Freed)
	}
	// 5 of 14 GiB were freed, and other pods use them: with 9 more it would be 11.
	n.State = n.Arrived("a")
	low = Summary{NodeFS: disk(7 * gib), ImageFS: disk(7 * gib)}
	if d := n.pass(3, low); d.AwaitedBytes != 9*gib || len(n.Freed) != 1 {
		t.Errorf("%d awaited of what the other had: %+v", d.AwaitedBytes, n.Freed)
	}
	n.State = n.Arrived("b")
	if d := n.pass(4, low); victim(d) != "pod" || len(n.Freed) != 0 {
		t.Errorf("all is there, and %s goes: %+v", victim(d), n.Freed)
	}
	n.State = n.Freeing(NodeFSAvailable, 5*gib, 7*gib, start.Add(4*time.Second)).Arrived("")
	if d := n.pass(5, low); d.AwaitedBytes != 5*gib {
		t.Errorf("what no pod had is not awaited: %+v", n.Freed)
	}
}

// TestGAP17_WhatArrivedIsNotAwaitedAgain: 4 GiB came free and a writer used them up. The next
// reclaim begins at once, and not when their 30 s are over.
func TestGAP17_WhatArrivedIsNotAwaitedAgain(t *testing.T) {
	t.Parallel()
	n := newNode(t, "nodefs.available<10Gi").with(Cleave())
	n.disk(0, 11*gib)
	n.State = n.Freeing(NodeFSAvailable, 4*gib, 11*gib, start)
	for i, available := range []int64{10, 13, 11} { // 1 GiB of the 4 is still to come
		n.disk(1+i, available*gib)
	}
	if d := n.disk(4, 9*gib-1); d.AwaitedBytes != 0 || d.NeedBytes == nil || *d.NeedBytes <= 0 {
		t.Errorf("%d awaited, %v needed: %+v", d.AwaitedBytes, d.NeedBytes, n.Freed)
	}
}

func TestOptionStopAtTarget_GAP24(t *testing.T) {
	t.Parallel()
	twice(t, func(o *Options) { o.StopAtTarget = true }, func(o Options) string {
		n := newNode(t, "nodefs.available<10Gi", "", "", "nodefs.available=1Gi").with(o)
		d := n.disk(0, 8*gib)
		if d.NeedBytes == nil {
			return "all"
		}
		return fmt.Sprint(*d.NeedBytes / gib)
	}, "all", "5") // 2 short, 1 of minimum reclaim, 2 so that it is not short again at once

	n := newNode(t, "nodefs.inodesFree<1000").with(Cleave())
	n.stats = []PodStats{{UID: "pod", Containers: []ContainerStats{{RootFS: &FSStats{InodesUsed: bytes(999)}}}}}
	if d := n.pass(0, Summary{NodeFS: &FSStats{InodesFree: bytes(1), Inodes: bytes(9000)}}); d.NeedBytes != nil || d.Victim == nil {
		t.Errorf("inodes: %+v", d)
	}
}

func TestOptionForecast_GAP28(t *testing.T) {
	t.Parallel()
	twice(t, func(o *Options) { o.Forecast = true }, func(o Options) string {
		n := newNode(t, "nodefs.available<10Gi").with(o)
		var d Decision
		for i := range int64(6) {
			d = n.disk(int(10*i), (20-i)*gib)
		}
		return fmt.Sprint(d.Outcome, " ", slices.Contains(d.Reclaim, UnusedImages), " ", victim(d))
	}, "calm false none", "foreseen true none")

	slow := newNode(t, "nodefs.available<10Gi").with(Cleave())
	slow.Horizon = 49 * time.Second
	for i := range int64(6) {
		if d := slow.disk(int(10*i), (20-i)*gib); d.Outcome != Calm {
			t.Errorf("beyond the horizon: %+v", d)
		}
	}
}

// TestASoftThresholdIsReclaimedForInTime: pods are evicted when the grace of 5 min is over. In the
// last minute unused images are deleted, so that none has to be.
func TestASoftThresholdIsReclaimedForInTime(t *testing.T) {
	t.Parallel()
	n := newNode(t, "nodefs.available<10Gi", "nodefs.available<20Gi", "nodefs.available=5m").with(Cleave())
	for _, step := range []struct {
		seconds   int
		available int64
		want      Outcome
	}{{0, 19, Calm}, {200, 19, Calm}, {245, 18, Foreseen}, {250, 24, Calm}} {
		d := n.disk(step.seconds, step.available*gib)
		if d.Outcome != step.want || d.Victim != nil {
			t.Fatalf("after %d s: %s, %s goes", step.seconds, d.Outcome, victim(d))
		}
		if d.Outcome != Foreseen {
			continue
		}
		if !slices.Contains(d.Reclaim, UnusedImages) || *d.NeedBytes != 4*gib {
			t.Errorf("%v of %d bytes, want images of 2 GiB and the margin", d.Reclaim, *d.NeedBytes)
		}
		n.State = n.Freeing(NodeFSAvailable, 4*gib, 18*gib, start.Add(245*time.Second))
		if again := n.disk(246, 18*gib); again.Outcome != Calm {
			t.Errorf("space is on its way, and %v is deleted", again.Reclaim)
		}
	}
}

func TestOptionOnlyWhoHelps_GAP18(t *testing.T) {
	t.Parallel()
	option := func(o *Options) { o.OnlyWhoHelps = true }
	story := func(stats ...PodStats) func(Options) string {
		return func(o Options) string {
			n := newNode(t, "nodefs.available<10Gi").with(o)
			n.stats = stats
			d := n.disk(0, gib)
			return victim(d) + " " + d.NoVictim
		}
	}
	twice(t, option, story(usage("pod", 0)), "pod ", "none OnlyWhoHelps")
	twice(t, option, story(usage("other", gib)), "pod ", "none OnlyWhoHelps")
	twice(t, option, story(usage("pod", 9*gib)), "pod ", "pod ")
}

func TestOptionBatch_GAP31(t *testing.T) {
	t.Parallel()
	story := func(o Options) string {
		n := newNode(t, "nodefs.available<10Gi").with(o)
		n.pods = []Pod{{UID: "a"}, {UID: "b"}, {UID: "c"}}
		n.stats = []PodStats{usage("a", 3*gib), usage("b", 2*gib), usage("c", gib)}
		d := n.disk(0, 6*gib)
		out := victim(d)
		for _, e := range d.Further {
			out += " " + e.UID
		}
		return out
	}
	if got := story(Options{}); got != "a" {
		t.Errorf("kubelet: %s", got)
	}
	if got := story(Cleave()); got != "a" {
		t.Errorf("cleave has it off: %s", got)
	}
	if got := story(Options{Batch: true}); got != "a b" {
		t.Errorf("4 GiB are short: %s", got)
	}
}

// TestBatchEvictsOnlyWhatHelps_GAP31: pods that have nothing on the disk, or whose usage there is
// unknown, are not evicted by the dozen just because none of them makes up the shortage.
func TestBatchEvictsOnlyWhatHelps_GAP31(t *testing.T) {
	t.Parallel()
	n := newNode(t, "nodefs.available<10Gi").with(Options{Batch: true})
	n.pods = []Pod{{UID: "unknown-1"}, {UID: "unknown-2"}, {UID: "nothing"}, {UID: "a"}, {UID: "b"}, {UID: "c"}}
	n.stats = []PodStats{usage("nothing", 0), usage("a", 3*gib), usage("b", 2*gib), usage("c", gib)}
	d := n.disk(0, 6*gib)
	out := victim(d)
	for _, e := range d.Further {
		out += " " + e.UID
	}
	if out != "unknown-1 a b" { // the first is the kubelet's
		t.Errorf("%s go", out)
	}
}

// TestBatchKeepsTheBounds_GAP31: evictions of one pass count for the caps like those of several
// passes.
func TestBatchKeepsTheBounds_GAP31(t *testing.T) {
	t.Parallel()
	kubelets := func(c *Config) { c.Options.HoldFire = false } // only that policy has limits for an owner
	for _, tc := range []struct {
		name   string
		config func(*Config)
		owner  func(int) string
		want   int
	}{
		{"back-off", kubelets, func(int) string { return "ReplicaSet web" }, 1},
		{"owner's cap", func(c *Config) { kubelets(c); c.BackOff = 1; c.OwnerPerHour = 2 }, func(int) string { return "ReplicaSet web" }, 1},
		{"node's cap", func(c *Config) { c.PerHour = 3 }, func(int) string { return "" }, 3},
		{"no bound is reached", func(*Config) {}, func(i int) string { return fmt.Sprint("Job ", i) }, 4},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			o := Cleave()
			o.Batch = true
			n := newNode(t, "nodefs.available<10Gi").with(o)
			tc.config(&n.Config)
			n.pods, n.stats = nil, nil
			for i := range 12 {
				uid := fmt.Sprintf("pod-%02d", i)
				n.pods = append(n.pods, Pod{UID: uid, Owner: tc.owner(i)})
				n.stats = append(n.stats, usage(uid, gib))
			}
			n.disk(-20, 11*gib)
			n.disk(-15, 6*gib)
			d := n.disk(0, 6*gib)
			if got := 1 + len(d.Further); d.Victim == nil || got != tc.want {
				t.Errorf("%d go at once, want %d: %v", got, tc.want, d.Barred)
			}
		})
	}
}

// TestHoldFireWhateverTheOrder_GAP9: two signals of one disk, one of which says that the growth is
// a backup's. Their order does not matter.
func TestHoldFireWhateverTheOrder_GAP9(t *testing.T) {
	t.Parallel()
	story := func(turned bool) Decision {
		n := newNode(t, "nodefs.available<10Gi")
		n.Options, n.stats = Cleave(), []PodStats{usage("pod", 5*gib)}
		var d Decision
		for i, p := range [][2]int64{{30 * gib, 0}, {8 * gib, 20 * gib}, {8 * gib, 20 * gib}} {
			in := Input{
				Now: start.Add(time.Duration(i) * 10 * time.Second), Layout: &n.layout, Pods: n.pods,
				Summary:      &Summary{NodeFS: disk(p[0]), ImageFS: disk(p[0]), Pods: n.stats},
				Unattributed: []Unattributed{{Signal: NodeFSAvailable, Bytes: p[1]}, {Signal: ImageFSAvailable}, {Signal: NodeFSAvailable, Bytes: 1}}, // the larger counts
			}
			if turned {
				slices.Reverse(in.Unattributed)
			}
			n.State, d = n.Sync(n.State, in)
		}
		return d
	}
	for _, turned := range []bool{false, true} {
		if d := story(turned); d.NoVictim != "HoldFire" || d.Hold.NobodysBytes != 20*gib-1 {
			t.Errorf("turned %t: %s goes, %+v", turned, victim(d), d.Hold)
		}
	}
}

// TestHoldFireMoreFreeNoMoreVictims_GAP9: growth that holds fire with little space available also
// holds it with more.
func TestHoldFireMoreFreeNoMoreVictims_GAP9(t *testing.T) {
	t.Parallel()
	held := false
	for available := int64(4); available < 10; available++ {
		n := newNode(t, "nodefs.available<10Gi")
		n.Options.HoldFire = true
		d := n.looks(t, [2]int64{7 * gib, 0}, [2]int64{available * gib, gib})
		if held && d.Victim != nil {
			t.Errorf("with %d GiB %s is evicted, with less none", available, victim(d))
		}
		held = held || d.NoVictim == "HoldFire"
	}
	if !held {
		t.Error("nothing is held at all")
	}
}

// TestNeedBytesSaturates_GAP24: a threshold near the largest number asks for everything, not for a
// negative amount.
func TestNeedBytesSaturates_GAP24(t *testing.T) {
	t.Parallel()
	n := newNode(t, "nodefs.available<9223372036854775807", "", "", "nodefs.available=1Ei").with(Cleave())
	if d := n.disk(0, gib); d.NeedBytes == nil || *d.NeedBytes != math.MaxInt64 {
		t.Errorf("%+v", d.NeedBytes)
	}
}

// TestStormBoundsOutliveTheClock: setting the clock back does not reset the bounds on evictions.
func TestStormBoundsOutliveTheClock(t *testing.T) {
	t.Parallel()
	n := newNode(t, "nodefs.available<10Gi").with(Cleave())
	n.pods = []Pod{{UID: "pod", Owner: "ReplicaSet web"}}
	for i := range 4 {
		n.State = n.Evicted(Eviction{UID: "before", Owner: "ReplicaSet web"}, start.Add(time.Duration(i)*10*time.Minute))
	}
	n.disk(31*60, 50*gib)
	back := -24 * 60 * 60
	n.Options.HoldFire = false // the history of usage begins anew
	d := n.disk(back, 8*gib)
	if d.Victim != nil || len(d.Barred) != 1 || d.Barred[0].Why != OwnerPerHour || len(n.Gone) != 4 {
		t.Errorf("%s goes, %+v", victim(d), d.Barred)
	}
	if d := n.disk(back+3600, 8*gib); d.Victim == nil {
		t.Errorf("an hour later it is still barred: %+v", d.Barred)
	}
}
