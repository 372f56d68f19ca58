package cluster_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
)

// goodOutcome is that of a Deployment or a Job whose first pod cleave has evicted as it should.
func goodOutcome(c testCase) outcome {
	w := writerOutcome{name: "w", state: "Running", starts: 2, done: true, pods: []podOutcome{
		{name: "w-1", uid: "1", state: "gone", ownerKind: "ReplicaSet", started: true, filled: true, byCleave: true, disrupted: true},
		{name: "w-2", uid: "2", state: "gone", ownerKind: "ReplicaSet", byCleave: true},
		{name: "w-3", uid: "3", state: "Running", ownerKind: "ReplicaSet", started: true},
	}}
	if c.isJob() {
		w.state, w.failures, w.pods = "Complete", 1, []podOutcome{
			{name: "w-1", uid: "1", state: "Failed", reason: "Evicted", ownerKind: "Job", started: true, filled: true, byCleave: true, disrupted: true},
			{name: "w-2", uid: "2", state: "Succeeded", ownerKind: "Job", started: true},
		}
	}
	o := outcome{writers: []writerOutcome{w}, bystanders: []bystanderOutcome{{name: "b"}}}
	for _, about := range []corev1.ObjectReference{{UID: "1"}, {Kind: c.kind, Name: "w"}, {Kind: "ReplicaSet", Name: "w-abc"}} {
		o.events = append(o.events, corev1.Event{
			InvolvedObject: about, Type: "Warning", Reason: "Evicted", Source: corev1.EventSource{Component: "cleave"},
			Message: "nodefs has 1.2Gi of 8Gi; " + writerFolder,
		})
	}
	return o
}

// The judge needs no cluster, so that it is known to object even while cleave gives it no cause.
func TestJudge(t *testing.T) {
	t.Parallel()
	deployment, job := testCase{kind: "Deployment"}, testCase{kind: "Job", never: true}
	for _, tc := range []struct {
		name   string
		c      testCase
		change func(with, without *outcome)
		want   []string
	}{
		{"a Deployment as it should be", deployment, func(_, _ *outcome) {}, nil},
		{"a Job as it should be", job, func(_, _ *outcome) {}, nil},
		{
			"harm with cleave alone", job, func(o, _ *outcome) { o.bystanders[0].harm = "gone" },
			[]string{"bystander b is harmed only with cleave: gone"},
		},
		{"the kubelet harms both", job, func(a, b *outcome) { a.bystanders[0].harm, b.bystanders[0].harm = "gone", "gone" }, nil},
		{
			"the kubelet's harm excuses none by cleave", job,
			func(a, b *outcome) {
				a.bystanders[0], b.bystanders[0].harm = bystanderOutcome{name: "b", harm: "gone", byCleave: true}, "gone"
			},
			[]string{"cleave ended bystander b: gone"},
		},
		{
			"two replacements are ended", deployment, func(o, _ *outcome) { o.writers[0].pods[2].started, o.writers[0].pods[2].byCleave = false, true },
			[]string{"cleave ended w-3 before its start: more than one for an eviction"},
		},
		{
			"a Job's retry is ended", job, func(o, _ *outcome) { o.writers[0].pods[1].started, o.writers[0].pods[1].byCleave = false, true },
			[]string{"cleave ended w-2 before its start, which its Job does not replace for free"},
		},
		{
			"an evicted Job counts as done", job, func(o, _ *outcome) { w := &o.writers[0]; w.pods, w.failures, w.done = w.pods[:1], 0, false },
			[]string{"Job w had 1 pods and counts 0 failures, want 2 and 1", "Job w counts as done, and its work is not"},
		},
		{
			"a Job's pod is just deleted", job, func(o, _ *outcome) { o.writers[0].pods[0].state, o.writers[0].pods[0].disrupted = "gone", false },
			[]string{"evicted pod w-1 lacks the condition DisruptionTarget", `evicted pod w-1 has restartPolicy Never and is gone for the reason "Evicted", want Failed and Evicted`},
		},
		{
			"cleave did nothing", job, func(o, _ *outcome) { o.writers[0].pods[0].byCleave = false },
			[]string{"the kubelet evicted w-1, not cleave"},
		},
		{
			"only the ReplicaSet is told", deployment, func(o, _ *outcome) { o.events[1].InvolvedObject.Kind = "ReplicaSet" },
			[]string{"Deployment w has no Warning event Evicted from cleave"},
		},
		{
			"an event lacks the folder", job, func(o, _ *outcome) { o.events[0].Message = "nodefs has 1.2Gi of 8Gi" },
			[]string{"the event of pod w-1 names no folder: nodefs has 1.2Gi of 8Gi"},
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			with, without := goodOutcome(tc.c), goodOutcome(tc.c)
			tc.change(&with, &without)
			if diff := cmp.Diff(tc.want, judge(tc.c, with, without)); diff != "" {
				t.Errorf("faults (-want +got):\n%s", diff)
			}
		})
	}
}
