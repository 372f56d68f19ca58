package evict

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/node/cluster"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/proxy/admission"
)

// TestWhoIsTurnedAway: a pod that comes back too early does not start. It does if it is protected, or if
// that is uncertain.
func TestWhoIsTurnedAway(t *testing.T) {
	t.Parallel()
	now := time.Now()
	by := engine.Config{TransitionPeriod: 5 * time.Minute, Options: engine.Cleave()}
	state := engine.State{Gone: []engine.Departure{{UID: "a", Owner: "Job shop/a", At: now}, {UID: "b", At: now}, {UID: "0", Owner: "ReplicaSet shop/web", At: now.Add(-time.Minute), Hold: true}}}
	priority := engine.SystemCritical
	replicaSet := []kube.Controller{{APIVersion: "apps/v1", Kind: "ReplicaSet"}}
	for _, tc := range []struct {
		name string
		pod  kube.Pod
		// seen is how long ago the pod was seen, later how much later the next one comes.
		seen, later time.Duration
		want        bool
	}{
		{"the next of the same owner", kube.Pod{Pinned: true, Owner: "ReplicaSet shop/web"}, 0, 0, true},
		{"one that another node might take", kube.Pod{Owner: "ReplicaSet shop/web"}, 0, 0, false},
		{"one that no other has taken", kube.Pod{Owner: "ReplicaSet shop/web", Controllers: replicaSet, WaitedForNodeSince: now.Add(-time.Minute)}, 0, 0, true},
		{"one that was in the queue before", kube.Pod{Owner: "ReplicaSet shop/web", Controllers: replicaSet, WaitedForNodeSince: now.Add(-70 * time.Second)}, 0, 0, false},
		{"one that can't go back at no cost", kube.Pod{Owner: "ReplicaSet shop/web", WaitedForNodeSince: now.Add(-time.Minute)}, 0, 0, false},
		{"one whose volume is local", kube.Pod{Owner: "ReplicaSet shop/web", Claims: map[kube.MountPoint]string{{}: "local"}}, 0, 0, true},
		{"one whose volume is not", kube.Pod{Owner: "ReplicaSet shop/web", Claims: map[kube.MountPoint]string{{}: "cloud"}}, 0, 0, false},
		{"when the time is over", kube.Pod{Pinned: true, Owner: "ReplicaSet shop/web"}, 0, 4 * time.Minute, false},
		{"of another owner", kube.Pod{Pinned: true, Owner: "ReplicaSet shop/db"}, 0, 0, false},
		{"without a controller", kube.Pod{}, 0, 0, false},
		{"heard of long ago", kube.Pod{Pinned: true, Owner: "ReplicaSet shop/web"}, cluster.PodsMaxAge + time.Second, 0, false},
		{"tolerates a full disk", kube.Pod{Pinned: true, Owner: "ReplicaSet shop/web", ToleratesDiskPressure: true}, 0, 0, true},
		{"critical", kube.Pod{Pinned: true, Owner: "ReplicaSet shop/web", Priority: &priority}, 0, 0, false},
		{"static", kube.Pod{Pinned: true, Owner: "ReplicaSet shop/web", Static: true}, 0, 0, false},
		{"runs, and gets another sandbox", kube.Pod{Pinned: true, Owner: "ReplicaSet shop/web", Phase: "Running"}, 0, 0, false},
		{"on its way out", kube.Pod{Pinned: true, Owner: "ReplicaSet shop/web", Terminating: true}, 0, 0, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			pod := tc.pod
			pod.UID, pod.Namespace, pod.Name = "1", "shop", "web-2"
			if pod.Phase == "" {
				pod.Phase = "Pending"
			}
			at := now.Add(tc.later)
			view := kube.Merge(kube.Snapshot{Source: "test", AsOf: at.Add(-tc.seen), Pods: []*kube.Pod{&pod}})
			observed := engine.Pod{Pinned: pod.Claims[kube.MountPoint{}] == "local"}
			known, hold := ownersHold(by, state, view, admission.Pod{UID: "1", Namespace: "shop", Name: "web-2"}, at)
			isHeld := hold != nil && hasNoOtherNode(known, observed, startOfHold(by, *hold))
			if isHeld != tc.want {
				t.Errorf("held is %t, with the owner's hold %+v", isHeld, hold)
			}
			if _, hold := ownersHold(by, state, view, admission.Pod{UID: "9", Namespace: "shop", Name: "other"}, at); hold != nil {
				t.Errorf("a pod that is not known has the hold %+v", hold)
			}
		})
	}
}

// The kubelet may hear of a pod before cleave does. Its sandbox waits for that, but not for long.
func TestANewPodIsAwaited(t *testing.T) {
	t.Parallel()
	for _, lag := range []time.Duration{0, 200 * time.Millisecond, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			view := viewWith(admission.Pod{UID: "1", Namespace: "shop", Name: "web"}, func() kube.View {
				if time.Since(began) < lag {
					return kube.View{}
				}
				return kube.Merge(kube.Snapshot{Source: "test", AsOf: began, Pods: []*kube.Pod{{UID: "1", Namespace: "shop", Name: "web"}}})
			})
			if _, known := view.Pod("1", "shop", "web"); known != (lag < time.Second) || time.Since(began) != min(lag, time.Second) {
				t.Errorf("lag %s: known is %t after %s", lag, known, time.Since(began))
			}
		})
	}
}

// The kubelet asks for a refused pod again and again, which must not fill the timeline.
func TestAHoldIsReportedOnce(t *testing.T) {
	t.Parallel()
	var got []string
	a := NewAdmission(config.Config{}, NewLoop(Parts{}), &PodEvictor{kubernetes: emptyCluster{}}, func(pod admission.Pod, why string) {
		got = append(got, pod.Name+": "+why)
	})
	for _, why := range []string{"", "first", "retry", "", "second"} {
		refuses := a.noting(true, func(admission.Pod) string { return why })
		if answer := refuses(admission.Pod{UID: "1", Namespace: "shop", Name: "web"}); answer != why {
			t.Errorf("the answer is %q, want %q", answer, why)
		}
	}
	if want := []string{"web: first", "web: second"}; !slices.Equal(got, want) {
		t.Errorf("reported %q, want %q", got, want)
	}
}

func TestASandboxWaitsForTheSavedHolds(t *testing.T) {
	t.Parallel()
	const firstPass, marksKnown = time.Second, 2 * time.Second
	for name, tc := range map[string]struct {
		passes, holds bool
		want          time.Duration
	}{
		"there are none":   {passes: true, want: firstPass},
		"there is one":     {passes: true, holds: true, want: marksKnown},
		"no pass is ended": {want: startLag},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			loop := NewLoop(Parts{Pause: NewPause(t.TempDir(), func(PauseState) {}, zap.NewNop())})
			a := NewAdmission(config.Config{}, loop, nil, nil)
			if tc.passes {
				time.AfterFunc(firstPass, func() {
					loop.update(func(s *Status) {
						s.Pass = &record.Record{}
						s.Config = engine.Config{TransitionPeriod: time.Minute, Options: engine.Cleave()}
						s.Engine.Gone = []engine.Departure{{Owner: "DaemonSet shop/agent", At: began, Hold: tc.holds}}
					})
				})
			}
			time.AfterFunc(marksKnown, func() { loop.Pause.Mark("") })
			a.awaitHolds(admission.Pod{})
			if got := time.Since(began).Truncate(time.Second); got != tc.want {
				t.Errorf("%s: it has waited for %s, want %s", name, got, tc.want)
			}
		})
	}
}
