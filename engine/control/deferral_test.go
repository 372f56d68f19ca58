package control

import (
	"testing"
	"time"
)

// besideOtherPods is afterFallocate where the kubelet, with its old figures, would evict other pods first.
func besideOtherPods(t *testing.T) *kubelet {
	t.Helper()
	k := &kubelet{world: begin(t, world{available: short + gib, pods: sizes{"web": 1 << 20, "api": 1 << 20, "writer": 0}})}
	k.run(time.Minute)
	k.calls(NotShort, 0, k.runs)
	k.available, k.pods["writer"] = short-gib, 2*gib
	return k
}

func TestADeferredEviction(t *testing.T) {
	t.Parallel()
	next := func(k *kubelet, want ...Answer) {
		k.t.Helper()
		for _, answer := range want {
			k.did()
			k.run(10 * time.Second)
			seconds := 0
			if answer == Relieved || answer == Corrected {
				seconds = 1 // the eviction
			}
			k.calls(answer, seconds, k.runs)
		}
	}
	for name, then := range map[string]func(*kubelet){
		"is not needed if the file goes": func(k *kubelet) {
			next(k, Deferred)
			k.available, k.pods["writer"] = short+gib, 0
			next(k, NotShort, NotShort, NotShort)
			k.did()
		},
		"follows if it stays": func(k *kubelet) {
			next(k, Deferred, Deferred, Relieved)
			k.did("pod writer")
		},
		"does not keep the kubelet from evicting for memory": func(k *kubelet) {
			k.urgent = true
			next(k, Urgent)
		},
		"never fails a second look": func(k *kubelet) {
			k.wait = Wait{passed: true}
			next(k, Corrected)
			k.did("pod writer")
		},
		"leaves the kubelet a pass in each minute": func(k *kubelet) {
			k.wait.dropping = k.now.Add(-dropLimit / 2)
			next(k, Relieved)
			k.did("pod writer")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			k := besideOtherPods(t).throughCleave()
			k.calls(Deferred, 5, k.runs)
			then(k)
		})
	}
}

// The host has filled the disk, so the kubelet picks a victim.
func TestAPassIsDroppedWhileAPodCompletes(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		change func(*kubelet)
		want   Answer
	}{
		"it would go first":      {func(*kubelet) {}, Deferred},
		"in a later pass":        {func(k *kubelet) { k.wait.passed = true }, Deferred},
		"but not twice in a row": {func(k *kubelet) { k.wait = Wait{passed: true, dropping: k.now} }, Unable},
		"the disk fills fast": {func(k *kubelet) {
			for range 10 * time.Second / PollPeriod {
				k.available -= short / 30 / int64(time.Second/PollPeriod)
				k.run(PollPeriod)
			}
		}, Unable},
		"no pod completes":            {func(k *kubelet) { k.completing = false }, Unable},
		"a second look":               {func(k *kubelet) { k.wait = Wait{passed: true, secondLook: k.now.Add(time.Second)} }, Unable},
		"half of the line is used up": {func(k *kubelet) { k.available = short / 4; k.run(time.Minute) }, Unable},
		"pods complete all the time":  {func(k *kubelet) { k.wait.dropping = k.now.Add(-dropLimit / 2) }, Unable},
		"memory is short":             {func(k *kubelet) { k.urgent = true }, Urgent},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			forecast := func(o *Observed) { o.Config.Options.Forecast = true }
			k := &kubelet{world: begin(t, world{available: short + gib, pods: sizes{"idle": 0}, observed: forecast}), completing: true}
			k.run(time.Minute)
			k.calls(NotShort, 0, k.runs)
			k.available = short - gib
			k.run(time.Minute)
			tc.change(k)
			k.calls(tc.want, 0, k.runs)
		})
	}
}
