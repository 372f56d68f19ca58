package control

import (
	"fmt"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
)

// besideALaggingKubelet is afterFallocate with a passive controller. waits says whether a call of the kubelet waits.
func besideALaggingKubelet(t *testing.T, w world, idleBytes int64) (k *kubelet, waits *bool) {
	t.Helper()
	waits = new(bool)
	w.available, w.pods, w.passive = short+gib, sizes{"idle": idleBytes, "writer": 0}, true
	change := w.observed
	w.observed = func(o *Observed) {
		if change != nil {
			change(o)
		}
		o.Config.KubeletLag, o.KubeletWaits, o.Images = time.Minute, *waits, garbage.ImagePolicy{HighPercent: 50, LowPercent: 40}
	}
	k = &kubelet{world: begin(t, w)}
	k.run(5 * time.Minute)
	k.calls(NotShort, 0, k.runs)
	k.available, k.pods["writer"] = short-gib, 2*gib
	return k, waits
}

func TestAPassiveControllerActsOnlyWhileTheKubeletWaits(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		world
		idleBytes int64
		want      Answer
		done      []string
	}{
		"the kubelet would take the idle pod": {world{}, gib, Corrected, []string{"pod writer"}},
		"images are enough":                   {world{images: sizes{"a": 5 * gib}}, gib, Relieved, []string{"image a"}},
		"the idle pod goes either way":        {world{images: sizes{"a": 5 * gib}}, 30 * gib, Unable, nil},
		"cleave only observes":                {world{dryRun: true}, gib, Unable, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			k, waits := besideALaggingKubelet(t, tc.world, tc.idleBytes)
			k.run(9500 * time.Millisecond)
			k.did()
			k.calls(tc.want, 0, func(waited time.Duration) { *waits = true; k.runs(waited) })
			k.did(tc.done...)
		})
	}
}

// The kubelet evicts if its second look finds a threshold met, or its minimum reclaim missing.
func TestAPassThatWouldCostAnotherPodIsDropped(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*Observed){
		"a soft threshold": func(o *Observed) {
			soft := threshold(engine.NodeFSAvailable, 2*short)
			soft.Grace = time.Hour
			o.Config.Thresholds = append(o.Config.Thresholds, soft)
		},
		"a minimum reclaim": func(o *Observed) { o.Config.Thresholds[0].MinReclaim = new(threshold("", 5*gib).Value) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			k, waits := besideALaggingKubelet(t, world{observed: change}, gib)
			k.run(9500 * time.Millisecond)
			k.calls(Relieved, 0, func(waited time.Duration) { *waits = true; k.runs(waited) })
			k.did("pod writer")
		})
	}
}

func TestEachPassOfALaggingKubeletIsCorrected(t *testing.T) {
	t.Parallel()
	k, waits := besideALaggingKubelet(t, world{}, gib)
	for i := range 10 {
		k.run(9500 * time.Millisecond)
		k.calls(Corrected, 0, func(waited time.Duration) { *waits = true; k.runs(waited) })
		*waits = false
		k.calls(NotShort, 0, k.runs) // its second look
		k.available, k.pods[fmt.Sprint("writer-", i)] = short-gib, 2*gib
	}
}

// The kubelet has rightly evicted one pod, and calls again before the controller's next pass.
func TestTheKubeletsSecondVictimIsCorrected(t *testing.T) {
	t.Parallel()
	k, waits := besideALaggingKubelet(t, world{observed: func(o *Observed) {
		if first := &o.Input.Pods[0]; first.UID == "first" {
			first.Priority = new(int32(-1))
		}
	}}, gib)
	k.pods["first"] = 40 << 20
	k.run(9500 * time.Millisecond)
	k.calls(Unable, 0, k.runs)
	k.available += k.pods["first"]
	delete(k.pods, "first")
	k.calls(Corrected, 1, func(waited time.Duration) { *waits = true; k.runs(waited) })
	k.did("pod writer")
}

func TestABudgetDoesNotKeepACorrectionFromASoftThreshold(t *testing.T) {
	t.Parallel()
	k, waits := besideALaggingKubelet(t, world{evictError: ErrBudget, observed: func(o *Observed) { o.Config.Thresholds[0].Grace = 5 * time.Second }}, gib)
	k.run(10 * time.Second)
	*waits = true
	k.run(4 * time.Second)
	if len(k.evictions) < 2 || k.evictions[0].Hard || !k.evictions[1].Hard {
		t.Errorf("the evictions are %+v", k.evictions)
	}
}

func TestAShortageBetweenTwoPassesOfTheKubeletCostsNoPod(t *testing.T) {
	t.Parallel()
	k, _ := besideALaggingKubelet(t, world{}, gib)
	k.run(6 * time.Second)
	k.available, k.pods["writer"] = short+gib, 0
	k.run(4 * time.Second)
	k.calls(NotShort, 0, k.runs)
	k.did()
}

func TestNoPodGoesOnceTheKubeletHasGoneOn(t *testing.T) {
	t.Parallel()
	k, waits := besideALaggingKubelet(t, world{}, gib)
	*waits, k.stepping = true, func(s State) { *waits = *waits && s.pass.stage != reclaiming }
	k.run(time.Minute)
	k.did()
}
