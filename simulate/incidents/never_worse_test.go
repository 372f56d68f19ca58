//go:build !race

package incidents

import (
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/cleave-cri/cleave/engine/sim"
)

// luck are incidents of seed 1 in which more pods are evicted with cleave, with the reasons.
var luck = map[uint64]string{
	9:   "the writer goes in time, so CI jobs are there that the kubelet had turned away, and go when a hostPath has all space",
	13:  "pods go for pulls that would have ended seconds later",
	24:  "a job writes that the kubelet had turned away, and goes before the steady writer",
	46:  "a job goes that would have ended seconds later, and made room",
	108: "two jobs are there that the kubelet had turned away, and go when a hostPath has all space",
	154: "a pod goes for a pull that would have ended seconds later",
	171: "the kubelet's evictions for a hostPath end the pressure for a while, so the pods come back and it evicts them again",
}

// TestNeverWorse is the short form: with cleave no more pods are evicted than without, except in
// the incidents that are explained.
func TestNeverWorse(t *testing.T) {
	t.Parallel()
	const many = 200
	var wg sync.WaitGroup
	workers := runtime.GOMAXPROCS(0)
	for w := range workers {
		wg.Go(func() {
			for i := uint64(w); i < many; i += uint64(workers) {
				incident, evicted := New(1, i), map[sim.Profile]int{}
				for _, profile := range []sim.Profile{sim.KubeletProfile, sim.CleaveProfile} {
					r, err := sim.Play(incident.World, profile)
					if err != nil {
						t.Error(err)
						return
					}
					evicted[profile] = r.Costs.Evicted
				}
				worse := evicted[sim.CleaveProfile] > evicted[sim.KubeletProfile]
				if why, known := luck[i]; worse != known {
					t.Errorf("incident %d (%s): the kubelet alone evicts %d, with cleave %d go; explained: %q", i, strings.Join(incident.Kinds, ", "), evicted[sim.KubeletProfile], evicted[sim.CleaveProfile], why)
				}
			}
		})
	}
	wg.Wait()
}
