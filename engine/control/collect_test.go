package control

import (
	"testing"
	"time"

	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
)

// collectAbove has images collected while more than a percentage of their disk is used.
func collectAbove(percent int) func(*Observed) {
	return func(o *Observed) { o.Images = garbage.ImagePolicy{HighPercent: percent, LowPercent: percent} }
}

// A collection ends between two items when a disk gets short, and for a pause. What it did is recorded.
func TestACollectionGivesWay(t *testing.T) {
	t.Parallel()
	for want, interrupt := range map[string]func(*world){
		"pod greedy": func(w *world) { w.available, w.pods["greedy"], w.images = 2*gib, 78*gib, nil },
		"":           func(w *world) { w.handle(Pause{true}) },
	} {
		w := begin(t, world{available: 50 * gib, images: sizes{"a": gib, "b": gib}, pods: sizes{"greedy": 30 * gib}, slow: time.Second, observed: collectAbove(40)})
		w.run(CollectPeriod + PollPeriod)
		interrupt(w)
		if w.run(0); w.state.Collecting() {
			t.Error("the collection goes on")
		}
		if w.run(16 * time.Second); want == "" {
			w.did("image a")
		} else {
			w.did("image a", want)
		}
		if r := w.records[0]; w.state.Collecting() || r.Collection == nil || len(r.Steps[0].Items) != 2 || r.Steps[0].Deleted() != 1 {
			t.Errorf("recorded %+v", r)
		}
	}
}

func TestWhatIsSearchedInVainIsSearchedLessOften(t *testing.T) {
	t.Parallel()
	for unsearched, want := range map[bool][2]int{true: {50, 60}, false: {9, 11}} {
		w := begin(t, world{available: 50 * gib, unsearched: unsearched, observed: collectAbove(40)})
		if w.run(10 * time.Minute); w.imagePlans < want[0] || w.imagePlans > want[1] {
			t.Errorf("%d plans in 10 min, want %d to %d", w.imagePlans, want[0], want[1])
		}
	}
}

func TestSandboxesAreLeftToTheKubeletUnlessADiskIsShort(t *testing.T) {
	t.Parallel()
	ended := []garbage.Container{{ID: "main", PodUID: "job", SandboxID: "box", State: garbage.Exited}}
	for name, c := range map[string]struct {
		available  int64
		containers []garbage.Container
		deleted    int
	}{
		"only a sandbox":        {50 * gib, nil, 0},
		"a container in it":     {50 * gib, ended, 1},
		"both, on a short disk": {5 * gib, ended, 2},
	} {
		w := begin(t, world{available: c.available, dead: &record.ContainerChoice{
			Now: start, Pods: garbage.Pods{SourcesReady: true, Synced: true},
			Containers: c.containers, Sandboxes: []garbage.Sandbox{{ID: "box", PodUID: "job"}},
		}})
		if w.run(time.Minute); len(w.done) != c.deleted || w.dead != nil {
			t.Errorf("%s: deleted %v, want %d items; planned: %t", name, w.done, c.deleted, w.dead == nil)
		}
	}
}
