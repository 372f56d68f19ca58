package episode

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/history"
)

func second(n int) time.Time { return time.Date(2026, 1, 2, 12, 0, n, 0, time.UTC) }

// The tests have a disk of 10 000 with a threshold of 1 000.
func evicted(pod string, at int, used int64) Eviction {
	return Eviction{Pod: pod, UID: pod, Node: "n", At: second(at), Message: "low", Sources: []Source{FromStatus},
		Reason: Reason{Rule: NodeSpace, By: history.ByKubelet, Threshold: 1000, Available: 900, UsedBytes: map[string]int64{"main": used}}}
}

func sample(at int, available int64, owners map[string]int64) history.Sample {
	both := func(n int64) history.Amount { return history.Amount{Bytes: n, Inodes: n} }
	s := history.Sample{At: second(at), ID: "nodefs", Capacity: both(10_000), Available: both(available), Thresholds: []history.Threshold{{By: history.ByKubelet, Amount: both(1000)}}}
	for name, n := range owners {
		s.Owners = append(s.Owners, history.Part{Name: name, Amount: both(n)})
	}
	return s
}

// scratchFilled is what root finds after a/pod has filled its emptyDir.
func scratchFilled() Facts {
	return Facts{
		Evictions: []Eviction{evicted("a/pod", 0, 1)},
		Pods: []Pod{
			{Name: "a/pod", UID: "a/pod", Node: "n", Created: second(-999), Phase: "Failed", Started: true, Volumes: []Volume{{Kind: EmptyDir}}},
			{Name: "b/web", UID: "b/web", Node: "n", Created: second(-999), Phase: "Running", Started: true},
		},
		Nodes: []Node{{
			Name: "n", AllPods: true, Log: Log{Shortages: []Shortage{{NodeSpace, second(0), second(3), AfterEviction}}},
			Now: []history.Sample{sample(60, 5000, map[string]int64{images: 4500, assessment.Unowned: 490, "b/web": 10})},
		}},
	}
}

func TestJudge(t *testing.T) {
	t.Parallel()
	type changes []func(*Facts)
	asOwner := func(f *Facts) { f.Nodes = nil }
	layer := func(n int64) func(*Facts) {
		return func(f *Facts) { f.Pods[0].Volumes, f.Evictions[0].UsedBytes["main"] = nil, n }
	}
	now := func(available int64, owner string, amount int64) func(*Facts) {
		return func(f *Facts) { f.Nodes[0].Now[0] = sample(60, available, map[string]int64{owner: amount}) }
	}
	fewImages := now(5000, images, 500)
	request := func(n int64) func(*Facts) {
		return func(f *Facts) { f.Pods[0].Containers = []Container{{Name: "main", RequestBytes: n}} }
	}
	then := func(used int64) func(*Facts) {
		return func(f *Facts) { f.Evictions = append(f.Evictions, evicted("a/next", 3, used)) }
	}
	grew := func(before, after map[string]int64) func(*Facts) {
		return func(f *Facts) { f.Nodes[0].Past = []history.Sample{sample(-300, 3000, before), sample(-2, 900, after)} }
	}
	ranked := func(pods ...string) func(*Facts) { return func(f *Facts) { f.Evictions[0].Ranked = pods } }
	hostPath := func(f *Facts) { f.Pods[0].Volumes = []Volume{{Kind: HostPath, Name: "/store"}} }
	kept := func(name string, bytes int64) func(*Facts) {
		return func(f *Facts) { f.Nodes[0].Kept = []Kept{{"nodefs", name, history.Amount{Bytes: bytes}}} }
	}
	inodes := func(f *Facts) {
		f.Evictions[0].Rule, f.Evictions[0].UsedBytes, f.Nodes[0].Log.Shortages[0].Rule = NodeInodes, nil, NodeInodes
	}
	rejected := func(f *Facts) { f.Evictions[0].Reason = Parse("The node had condition: [DiskPressure].") }
	for _, tc := range []struct {
		name    string
		changes changes
		want    Role
	}{
		{"its eviction freed much", nil, Suspect},
		{"the kubelet ranked a pod that still runs", changes{ranked("a/pod", "b/web")}, Suspect},
		{"another pod has completed since", changes{ranked("a/pod", "b/web"), func(f *Facts) { f.Pods[1].Phase = "Succeeded" }}, Undecided},
		{"another pod is gone since", changes{ranked("a/pod", "b/job")}, Undecided},
		{"the journal names its emptyDir", changes{func(f *Facts) { f.Pods, f.Nodes[0].Log.EmptyDirs = f.Pods[1:], map[string][]string{"a/pod": {"tmp"}} }}, Suspect},
		{"its owner can't see that", changes{asOwner}, Undecided},
		{"it freed just enough", changes{now(1050, assessment.Unowned, 8000)}, Bystander},
		{"a day later the disk says nothing", changes{func(f *Facts) { f.Nodes[0].Now[0].At = second(86400) }}, Undecided},
		{"images were deleted too", changes{func(f *Facts) { f.Nodes[0].Log.Images = []DeletedImage{{At: second(9), Bytes: 900}} }}, Undecided},
		{"a pull failed just then", changes{func(f *Facts) { f.Nodes[0].Log.FailedPulls = []time.Time{second(1)} }}, Undecided},
		{"its layer explains the kubelet's choice", changes{func(f *Facts) { f.Evictions[0].UsedBytes["main"] = 12 }}, Undecided},
		{"its spec is lost", changes{func(f *Facts) { f.Pods = f.Pods[1:] }}, Undecided},
		{"the journal is lost", changes{func(f *Facts) { f.Nodes[0].Log = Log{} }}, Undecided},
		{"two disks may have been short", changes{func(f *Facts) { n := &f.Nodes[0]; n.Now = append(n.Now, n.Now[0]); n.Now[1].ID = "imagefs" }}, Undecided},
		{"the kubelet went on", changes{then(1)}, Bystander},
		{"the next eviction came later", changes{then(1), func(f *Facts) { f.Evictions[1].At = second(50) }}, Undecided},
		{"the kubelet ran out of pods", changes{func(f *Facts) { f.Nodes[0].Log.Shortages[0].End = AfterNothing }}, Bystander},
		{"a spike of the host ended with a small pod", changes{layer(10)}, Bystander},
		{"a large layer", changes{layer(4000), fewImages}, Cause},
		{"images may have been pulled just then", changes{layer(4000)}, Suspect},
		{"and deleted since", changes{layer(4000), fewImages, func(f *Facts) { f.Nodes[0].Log.Images = []DeletedImage{{At: second(9), Bytes: 500}} }}, Suspect},
		{"its owner can't see the rest of the disk", changes{layer(4000), asOwner}, Suspect},
		{"something as large is gone too", changes{layer(2000), fewImages}, Suspect},
		{"another pod has over half as much", changes{layer(4000), now(4900, "b/web", 2500)}, Suspect},
		{"its space came free late", changes{layer(4000), fewImages, then(1)}, Cause},
		{"a larger pod went next", changes{layer(2500), then(5000), asOwner}, Undecided},
		{"it had requested nearly all of that", changes{layer(4000), request(3900)}, Undecided},
		{"it was within a small request", changes{layer(0), request(200)}, Bystander},
		{"it was within a large one", changes{layer(0), request(5000)}, Undecided},
		{"and freed little", changes{layer(0), request(5000), then(1)}, Bystander},
		{"a middling layer", changes{layer(1500), asOwner}, Undecided},
		{"nothing else is as large", changes{layer(1500), now(2400, "b/web", 10)}, Cause},
		{"the host has more", changes{layer(2500), now(3400, assessment.Unowned, 6000)}, Undecided},
		{"a protected pod has far more", changes{layer(1500), now(2400, "b/web", 7000)}, Bystander},
		{"it has a hostPath", changes{layer(10), hostPath}, Undecided},
		{"it has a claim", changes{layer(10), func(f *Facts) { f.Pods[0].Volumes = []Volume{{Kind: Claim}} }}, Undecided},
		{"its hostPath is still large", changes{layer(10), hostPath, kept("/store", 5000)}, Suspect},
		{"another hostPath is", changes{layer(10), hostPath, kept("/other", 5000)}, Undecided},
		{"it has a hostPath, and another pod is large", changes{layer(10), hostPath, then(5000)}, Bystander},
		{"many inodes came free", changes{inodes}, Suspect},
		{"few inodes came free", changes{inodes, now(1010, assessment.Unowned, 8000)}, Bystander},
		{"it is large, but the host grew", changes{layer(5000), grew(map[string]int64{"a/pod": 5000}, map[string]int64{"a/pod": 5000, assessment.Unowned: 2100})}, Undecided},
		{"it is middling, and the host grew", changes{layer(1500), grew(map[string]int64{"a/pod": 1500}, map[string]int64{"a/pod": 1500, assessment.Unowned: 2100})}, Bystander},
		{"it took the last of the room", changes{layer(600), grew(map[string]int64{"b/web": 7000}, map[string]int64{"b/web": 7000, "a/pod": 600}), func(f *Facts) {
			f.Nodes[0].Past = append([]history.Sample{sample(-1800, 9000, map[string]int64{"b/web": 10})}, f.Nodes[0].Past...)
		}}, Undecided},
		{"it is small, but it grew", changes{layer(600), grew(map[string]int64{"b/web": 7000}, map[string]int64{"b/web": 7000, "a/pod": 600})}, Cause},
		{"rejected before it ran", changes{rejected, func(f *Facts) { f.Pods[0].Started = false }}, Bystander},
		{"rejected by a restarted kubelet", changes{rejected}, Undecided},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			f := scratchFilled()
			for _, change := range tc.changes {
				change(&f)
			}
			p := f.Episodes()[0]
			if got := f.Judge(p, p.All()[0]); got.Role != tc.want {
				t.Errorf("got %+v, want %s", got, tc.want)
			}
		})
	}
}

// The kubelet evicts the next pod before the writable layer of the first is deleted, and records the inodes of neither.
func TestJudgeTwoEvictionsForInodes(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name          string
		change        func(*Facts)
		first, second Role
	}{
		{"many inodes came free", func(*Facts) {}, Suspect, Undecided},
		{"few came free", func(f *Facts) { f.Nodes[0].Now[0].Available.Inodes = 1010 }, Bystander, Bystander},
		{"the disk is still short", func(f *Facts) { f.Nodes[0].Now[0].Available.Inodes = 910 }, Bystander, Bystander},
		{"the second has a higher priority", func(f *Facts) { f.Pods[2].Priority = 1000 }, Bystander, Suspect},
		{"the second has a request", func(f *Facts) { f.Pods[2].Containers = []Container{{Name: "main", RequestBytes: 1 << 30}} }, Bystander, Suspect},
		{"the second is newer than the first eviction", func(f *Facts) { f.Pods[2].Created = second(1) }, Bystander, Suspect},
		{"the first never ran", func(f *Facts) { f.Pods[0].NeverRan = true }, Bystander, Suspect},
		{"many were used between the two", func(f *Facts) { f.Evictions[1].Available = 100 }, Undecided, Undecided},
		{"many came free between the two, and the disk is short again", func(f *Facts) {
			f.Evictions[0].Available, f.Nodes[0].Now[0].Available.Inodes = 20, 200
		}, Undecided, Bystander},
		{"the deletion took over a minute", func(f *Facts) {
			f.Evictions[0].Available, f.Evictions[1].At, f.Nodes[0].Log.Shortages[0].Until = 20, second(15), second(65)
		}, Undecided, Undecided},
		{"each may have had a middling number", func(f *Facts) { f.Nodes[0].Now[0].Available.Inodes = 2400 }, Undecided, Undecided},
		{"another shortage has followed", func(f *Facts) {
			third := evicted("a/third", 1800, 0)
			third.Rule = NodeInodes
			f.Evictions = append(f.Evictions, third)
		}, Undecided, Undecided},
		{"the spec of the second is lost", func(f *Facts) { f.Pods = f.Pods[:2] }, Undecided, Undecided},
		{"the second went much later", func(f *Facts) { f.Evictions[1].At, f.Nodes[0].Log.Shortages[0].Until = second(40), second(42) }, Undecided, Suspect},
		{"their owner can't see the disk", func(f *Facts) { f.Nodes = nil }, Undecided, Undecided},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			f := scratchFilled()
			f.Pods[0].Volumes, f.Nodes[0].Log.Shortages[0].Rule = nil, NodeInodes
			f.Pods = append(f.Pods, Pod{Name: "a/next", UID: "a/next", Node: "n", Created: second(-999), Phase: "Failed", Started: true})
			f.Evictions = append(f.Evictions, evicted("a/next", 1, 0))
			for i := range f.Evictions {
				f.Evictions[i].Rule, f.Evictions[i].UsedBytes = NodeInodes, nil
			}
			tc.change(&f)
			p := f.Episodes()[0]
			for i, want := range []Role{tc.first, tc.second} {
				if got := f.Judge(p, p.Evicted[i]); got.Role != want {
					t.Errorf("%s: got %+v, want %s", p.Evicted[i].Pod, got, want)
				}
			}
		})
	}
}

// The journal has no UIDs, and a StatefulSet's pods have one name.
func TestEpisodesOfSeveralSources(t *testing.T) {
	t.Parallel()
	logged := func(pod string, at int, rule Rule) Eviction {
		return Eviction{Pod: pod, Node: "n", At: second(at), Reason: Reason{Rule: rule, By: history.ByKubelet, Rejected: rule == NodeDisk}, Sources: []Source{FromJournal}}
	}
	elsewhere, resize := evicted("a/far", 201, 1), logged("a/db-0", 300, NodeDisk)
	elsewhere.Node, resize.UID = "other", "third"
	f := Facts{
		Pods: []Pod{{Name: "a/db-0", UID: "third", Node: "n", Created: second(200), Phase: "Running"}},
		Evictions: []Eviction{
			logged("a/db-0", 0, SomeLimit), logged("a/db-0", 200, NodeSpace), evicted("a/db-0", 204, 1), logged("a/web", 203, NodeSpace),
			elsewhere, resize, logged("a/new", 400, NodeDisk), logged("a/late", 900, NodeSpace),
		},
	}
	var got []string
	for _, p := range f.Episodes() {
		text := string(p.Rule)
		for _, e := range p.All() {
			text += fmt.Sprintf(", %s at %.0f from %d", e.Pod, e.At.Sub(second(0)).Seconds(), len(e.Sources))
		}
		got = append(got, text)
	}
	want := []string{
		"limit, a/db-0 at 0 from 1", "node-space, a/db-0 at 200 from 2, a/web at 203 from 1, a/new at 400 from 1",
		"node-space, a/far at 201 from 1", "node-space, a/late at 900 from 1",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
