package evict

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/node/cluster"
	"github.com/cleave-cri/cleave/internal/policy"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/proxy/admission"
)

func TestWhichReplacementIsSentBack(t *testing.T) {
	t.Parallel()
	of := func(version, kind, phase string) *kube.Pod {
		return &kube.Pod{UID: "new", Phase: phase, Owner: kind, Controllers: []kube.Controller{{APIVersion: version, Kind: kind}}}
	}
	web, job := of("apps/v1", "ReplicaSet", "Pending"), of("batch/v1", "Job", "Pending")
	sibling := new(*web)
	sibling.UID = "old"
	for name, tc := range map[string]struct {
		evicted, next *kube.Pod
		// takes is how long the eviction takes, after how much later the next pod starts.
		takes, after, seen       time.Duration
		noTaint, lateTaint, want bool
	}{
		"one that has slipped in":     {evicted: web, next: web, want: true},
		"one that comes later":        {evicted: web, next: web, after: controllerOf(web).ReplacedWithin()},
		"the eviction was slow":       {evicted: web, next: web, takes: 20 * time.Second, want: true},
		"later than a slow eviction":  {evicted: web, next: web, takes: 20 * time.Second, after: controllerOf(web).ReplacedWithin()},
		"the taint came late":         {evicted: web, next: web, lateTaint: true, want: true},
		"a pod that was here before":  {evicted: web, next: sibling},
		"the node got no taint":       {evicted: web, next: web, noTaint: true},
		"another owner's pod":         {evicted: web, next: of("apps/v1", "StatefulSet", "Pending")},
		"a running pod's new sandbox": {evicted: web, next: of("apps/v1", "ReplicaSet", "Running")},
		"its phase may be outdated":   {evicted: web, next: web, seen: cluster.PodsMaxAge + time.Second},
		"it would cost an attempt":    {evicted: job, next: job},
	} {
		synctest.Test(t, func(t *testing.T) {
			pressure := &fakePressure{fails: tc.noTaint || tc.lateTaint, meanwhile: func() {}}
			d := diverter{pressure: pressure, slipped: make(chan *kube.Pod, 2), expected: map[string]replacement{}}
			ended := d.divert(t.Context(), engine.Eviction{}, tc.evicted, kube.Merge(kube.Snapshot{Source: "test", AsOf: time.Now(), Pods: []*kube.Pod{sibling}}))
			d.expects() // another pod starts
			<-time.After(tc.takes)
			pressure.fails = tc.noTaint
			ended()
			<-time.After(tc.after)
			view := kube.Merge(kube.Snapshot{Source: "test", AsOf: time.Now().Add(-tc.seen), Pods: []*kube.Pod{tc.next}})
			catch := func() bool { return d.expects() && d.catch(view, admission.Pod{UID: tc.next.UID}) != nil }
			if got, again := catch(), catch(); got != tc.want || again || len(d.slipped) > 0 != tc.want {
				t.Errorf("%s: sent back %t, and the next one %t", name, got, again)
			}
		})
	}
}

func TestAHeldPodIsOfferedToOtherNodes(t *testing.T) {
	t.Parallel()
	now := time.Now()
	for name, tc := range map[string]struct {
		waitsSince time.Time
		want       bool
	}{
		"after a minute":           {now.Add(-policy.HeldBeforeMove), true},
		"not before":               {now.Add(-policy.HeldBeforeMove / 2), false},
		"not one that got no wait": {time.Time{}, false},
	} {
		d := diverter{slipped: make(chan *kube.Pod, 1), expected: map[string]replacement{}}
		pod := &kube.Pod{UID: "1", Phase: "Pending", Owner: "ReplicaSet shop/web", WaitedForNodeSince: tc.waitsSince}
		d.offerAgain(kube.Merge(kube.Snapshot{Source: "test", AsOf: now, Pods: []*kube.Pod{pod}}), admission.Pod{UID: "1"})
		if sentBack := len(d.slipped) > 0; sentBack != tc.want || d.expects() != tc.want {
			t.Errorf("%s: sent back %t, and a replacement is expected: %t", name, sentBack, d.expects())
		}
	}
}
