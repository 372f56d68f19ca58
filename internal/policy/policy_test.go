package policy

import (
	"math/rand/v2"
	"testing"
	"time"
)

// evicting are facts for which the victim goes now.
func evicting() Facts {
	return Facts{
		MayEvict: true,
		Disk:     Disk{Level: Short, Garbage: Exhausted, Victim: &Victim{}},
		Kubelet:  Kubelet{CanWait: true, Waiting: true},
	}
}

// Each case differs from an eviction in as little as possible.
func TestDecide(t *testing.T) {
	t.Parallel()
	nearing := func(f *Facts) { f.Disk = Disk{Level: Nearing, Victim: &Victim{Urgent: true}} }
	noVictim := func(why Reason) func(*Facts) {
		return func(f *Facts) { f.Disk.Victim, f.Disk.NoVictim = nil, why }
	}
	garbage := func(g Garbage) func(*Facts) { return func(f *Facts) { f.Disk.Garbage = g } }
	between := func(f *Facts) { f.Kubelet.Waiting = false }
	noProxy := func(f *Facts) { f.Kubelet = Kubelet{} }
	urgent := func(f *Facts) { f.Disk.Victim.Urgent = true }
	deferred := func(f *Facts) { f.Disk.Victim.Deferred = true }
	returned := func(f *Facts) { f.Disk.Victim.NeedsPressure = true }
	stopping := func(f *Facts) { f.Pulls = PullsStopping }
	correcting := func(f *Facts) { f.DeletesOnlyToEvict, f.Kubelet.Misled = true, true }
	type changes []func(*Facts)
	for name, tc := range map[string]struct {
		changes
		want Verdict
	}{
		"a pass waits":         {nil, Verdict{Evict, PassWaits}},
		"enough space":         {changes{func(f *Facts) { f.Disk.Level = Ample }}, Verdict{Nothing, EnoughSpace}},
		"paused":               {changes{func(f *Facts) { f.Paused = true }}, Verdict{LeaveToKubelet, Paused}},
		"near the threshold":   {changes{nearing}, Verdict{Delete, Forecast}},
		"with nothing left":    {changes{nearing, garbage(Exhausted)}, Verdict{Nothing, Forecast}},
		"with pulls that fit":  {changes{nearing, func(f *Facts) { f.Pulls = PullsFit }}, Verdict{Nothing, PullsHaveSpace}},
		"nothing deleted yet":  {changes{garbage(Untried)}, Verdict{Delete, BelowThreshold}},
		"not all kinds tried":  {changes{garbage(PartlyTried)}, Verdict{Delete, BelowThreshold}},
		"which a wait may do":  {changes{garbage(PartlyTried), between}, Verdict{Wait, NextPass}},
		"deleting may do":      {changes{garbage(MayBeEnough)}, Verdict{Wait, Deleted}},
		"garbage unknown":      {changes{garbage(Unknown)}, Verdict{LeaveToKubelet, GarbageUnknown}},
		"the kubelet's images": {changes{garbage(EnoughForKubelet)}, Verdict{LeaveToKubelet, KubeletDeletes}},

		"space is coming":             {changes{func(f *Facts) { f.Disk.Releasing = true }}, Verdict{Wait, Releasing}},
		"a slow eviction":             {changes{func(f *Facts) { f.Disk.Evicting = true }}, Verdict{LeaveToKubelet, SlowEviction}},
		"pulls are stopped":           {changes{stopping}, Verdict{Wait, StoppingPulls}},
		"beside a flood":              {changes{stopping, urgent}, Verdict{Evict, Urgent}},
		"a pod is not measured":       {changes{func(f *Facts) { f.Disk.Unmeasured = true }}, Verdict{LeaveToKubelet, Unmeasured}},
		"evictions are off":           {changes{func(f *Facts) { f.MayEvict = false }}, Verdict{LeaveToKubelet, MayNotEvict}},
		"the shortage is seconds old": {changes{noVictim(Measuring)}, Verdict{Wait, Measuring}},
		"the host has caused it":      {changes{noVictim(HostIsCause)}, Verdict{LeaveToKubelet, HostIsCause}},

		"between two passes":      {changes{between}, Verdict{Wait, NextPass}},
		"unless that is too late": {changes{between, urgent}, Verdict{Evict, Urgent}},
		"or none can wait":        {changes{noProxy}, Verdict{Evict, NoPassWaits}},

		"deferred, and a pass waits":    {changes{deferred}, Verdict{Evict, PassWaits}},
		"deferred, and none can wait":   {changes{deferred, noProxy}, Verdict{Wait, NextPass}},
		"deferred, and one has gone by": {changes{deferred, noProxy, func(f *Facts) { f.Disk.ShortFor = PassWithin }}, Verdict{Evict, NoPassWaits}},

		"it has returned":                {changes{returned, func(f *Facts) { f.Kubelet.ReportsAfterEviction = true }}, Verdict{Evict, PassWaits}},
		"and the kubelet would not tell": {changes{returned}, Verdict{LeaveToKubelet, PressureNeeded}},
		"and no pass can wait":           {changes{returned, noProxy}, Verdict{Wait, PressureNeeded}},
		"until one has seen it":          {changes{returned, noProxy, func(f *Facts) { f.Disk.ShortFor = PassWithin }}, Verdict{Evict, NoPassWaits}},

		"a correction":                      {changes{correcting, returned}, Verdict{Evict, PassWaits}},
		"deletes first":                     {changes{correcting, garbage(Untried)}, Verdict{Delete, BelowThreshold}},
		"but not between two passes":        {changes{correcting, garbage(Untried), between}, Verdict{Wait, NextPass}},
		"nor ahead of a shortage":           {changes{correcting, nearing}, Verdict{Nothing, Forecast}},
		"nor where the kubelet picks right": {changes{correcting, garbage(Untried), noVictim(KubeletIsRight)}, Verdict{LeaveToKubelet, KubeletIsRight}},
		"and never goes without a pass":     {changes{noProxy, correcting}, Verdict{Wait, NextPass}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := evicting()
			for _, change := range tc.changes {
				change(&f)
			}
			if got := Decide(f); got != tc.want {
				t.Errorf("got %v, want %v", got, tc.want)
			}
		})
	}
}

func TestNoPodGoesWithoutAllFacts(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 1))
	flip := func() bool { return random.IntN(2) == 0 }
	evictions := 0
	for range 100_000 {
		f := Facts{
			Paused: flip(), MayEvict: flip(), DeletesOnlyToEvict: flip(), Pulls: Pulls(random.IntN(3)),
			Kubelet: Kubelet{CanWait: flip(), Waiting: flip(), ReportsAfterEviction: flip(), Misled: flip()},
			Disk:    Disk{Level: Level(random.IntN(3)), Garbage: Garbage(random.IntN(6)), Evicting: flip(), Releasing: flip(), Unmeasured: flip()},
		}
		if flip() {
			f.Disk.Victim = &Victim{Urgent: flip(), NeedsPressure: flip()}
		}
		if Decide(f).Action != Evict {
			continue
		}
		evictions++
		needed := Disk{Level: Short, Garbage: Exhausted, Victim: f.Disk.Victim}
		if f.Paused || !f.MayEvict || f.Disk.Victim == nil || f.Disk != needed {
			t.Fatalf("a pod goes for %+v", f)
		}
	}
	if evictions == 0 {
		t.Error("no pod goes at all")
	}
}

func TestMove(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		pod  RefusedPod
		want time.Duration
	}{
		"a Deployment's":                       {RefusedPod{Controller: ReplicaSet}, 4 * time.Second},
		"its fifth":                            {RefusedPod{Controller: ReplicaSet, Moves: 4}, 4 * time.Second},
		"its sixth":                            {RefusedPod{Controller: ReplicaSet, Moves: 5}, 0},
		"a replica that was here at the fifth": {RefusedPod{Controller: ReplicaSet, Moves: 5, WasHere: true}, 4 * time.Second},
		"a Job's":                              {RefusedPod{Controller: Job, TooLarge: true}, time.Minute},
		"one that may fit later":               {RefusedPod{Controller: Job}, 0},
		"the next for its image":               {RefusedPod{Controller: Job, TooLarge: true, Moves: 1}, 0},
		"that of an unknown controller":        {RefusedPod{TooLarge: true}, 0},
	} {
		if got, ok := Move(tc.pod); got != tc.want || ok != (tc.want > 0) {
			t.Errorf("%s: moved %t with %s of pressure, want %s", name, ok, got, tc.want)
		}
	}
}
