package control

import (
	"testing"
	"time"

	"github.com/cleave-cri/cleave/engine/garbage"
)

// besideALaggingKubelet is afterFallocate with a passive controller. waits says whether a call of the kubelet waits.
func besideALaggingKubelet(t *testing.T, w world, idleBytes int64) (k *kubelet, waits *bool) {
	t.Helper()
	waits = new(bool)
	w.available, w.pods, w.passive = short+gib, sizes{"idle": idleBytes, "writer": 0}, true
	w.observed = func(o *Observed) {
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
		"the kubelet would take the idle pod": {world{}, gib, Relieved, []string{"pod writer"}},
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
