package evict

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/internal/evict/pullroom"
	"github.com/cleave-cri/cleave/kube"
)

// fakePressure has the taint as soon as it is announced, unless it fails.
type fakePressure struct {
	fails     bool
	meanwhile func()
	// lasts is for how long the last announcement goes on after its end.
	lasts time.Duration
}

func (p *fakePressure) Announce(context.Context, string, time.Duration) (inForce func() bool, end func(time.Duration)) {
	p.meanwhile()
	var until time.Time
	inForce = func() bool { return !p.fails && (until.IsZero() || time.Now().Before(until)) }
	end = func(after time.Duration) { p.lasts, until = after, time.Now().Add(after) }
	return inForce, end
}

// The pull of a pod, or of its replacement, is stopped every 10 s.
func TestWhenAPodIsMoved(t *testing.T) {
	t.Parallel()
	of := func(version, kind string) func(*kube.Pod, *fakePressure) {
		return func(p *kube.Pod, _ *fakePressure) {
			p.Controllers[0] = kube.Controller{APIVersion: version, Kind: kind}
		}
	}
	for name, tc := range map[string]struct {
		change func(*kube.Pod, *fakePressure)
		stops  int
		// want are the seconds at which it is sent back.
		want []int
		// lasts is the last pressure, in seconds.
		lasts int
	}{
		"at once":                    {of("apps/v1", "StatefulSet"), 1, []int{0}, 10},
		"five times in five minutes": {of("apps/v1", "ReplicaSet"), 32, []int{0, 10, 20, 30, 40, 300, 310}, 4},
		"a Job's at its retry, and once in five minutes": {of("batch/v1", "Job"), 70, []int{10, 310, 610}, 60},
		"a Job's that other pulls have crowded out":      {of("batch/v1", "Job"), 3, nil, 0},
		"an unknown controller":                          {of("example.org/v1", "Workflow"), 2, nil, 0},
		"paused":                                         {of("apps/v1", "ReplicaSet"), 2, nil, 0},
		"the taint comes at the second try": {func(pod *kube.Pod, p *fakePressure) {
			of("batch/v1", "Job")(pod, p)
			p.meanwhile = func() { p.fails = !p.fails }
		}, 3, []int{20}, 60},
		"its eviction fails":         {of("batch/v1", "Job"), 3, []int{10, 20}, 0},
		"no taint":                   {func(_ *kube.Pod, p *fakePressure) { p.fails = true }, 2, nil, 0},
		"it tolerates the taint":     {func(p *kube.Pod, _ *fakePressure) { p.ToleratesDiskPressure = true }, 2, nil, 0},
		"pinned":                     {func(p *kube.Pod, _ *fakePressure) { p.Pinned = true }, 2, nil, 0},
		"it has a claim":             {func(p *kube.Pod, _ *fakePressure) { p.Claims = map[kube.MountPoint]string{{}: "data"} }, 3, []int{0}, 4},
		"its init container has run": {func(p *kube.Pod, _ *fakePressure) { p.Started = true }, 1, []int{0}, 4},
		"it starts meanwhile":        {func(pod *kube.Pod, p *fakePressure) { p.meanwhile = func() { pod.Phase = "Running" } }, 2, nil, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			var got []int
			began, pressure := time.Now(), &fakePressure{meanwhile: func() {}}
			pod := &kube.Pod{UID: "1", Namespace: "shop", Name: "web", Phase: "Pending", Owner: "web", Controllers: []kube.Controller{{APIVersion: "apps/v1", Kind: "ReplicaSet"}}}
			tc.change(pod, pressure)
			m := &Mover{
				mayAct: func() error {
					if name == "paused" {
						return ErrNotActing
					}
					return nil
				},
				pressure: pressure, stopped: make(chan pullroom.Refusal, 1), pinned: func(string) bool { return pod.Pinned },
				pods: func() kube.View {
					return kube.Merge(kube.Snapshot{Source: "test", AsOf: time.Now(), Pods: []*kube.Pod{pod}})
				},
				sendBack: func(context.Context, *kube.Pod, string) bool {
					if got = append(got, int(time.Since(began).Seconds())); name == "its eviction fails" {
						return false
					}
					pod = new(*pod)
					pod.UID += "0"
					pod.Owner += "0" // as a CronJob's Jobs
					return true
				},
			}
			go m.Run(t.Context())
			for range tc.stops {
				synctest.Wait()
				refusal := pullroom.Refusal{Pod: "shop/web", UID: pod.UID, Need: 2, Room: 1}
				if strings.Contains(name, "crowded out") {
					refusal.Room = 2
				}
				m.Move(refusal)
				<-time.After(10 * time.Second)
			}
			synctest.Wait()
			if diff := cmp.Diff(tc.want, got); diff != "" {
				t.Errorf("%s (-want +got):\n%s", name, diff)
			}
			if want := time.Duration(tc.lasts) * time.Second; pressure.lasts != want {
				t.Errorf("%s: the pressure lasts %s, want %s", name, pressure.lasts, want)
			}
		})
	}
}
