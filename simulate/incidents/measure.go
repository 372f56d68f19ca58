package incidents

import (
	"fmt"
	"io"
	"maps"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/engine/sim"
)

// Outcome is the outcome of one incident.
type Outcome struct {
	Number   uint64
	Incident Incident
	// Kubelet are the costs with the kubelet alone, Cleave those with cleave beside it.
	Kubelet, Cleave sim.Costs
	// Bound is the least number of pods that have to be evicted, if Possible.
	Bound    int
	Possible bool
	// Why is what sets an incident apart that is worse with cleave.
	Why Reason
	// byMarks says that with cleave no threshold was ever met or near.
	byMarks bool
}

// Worse says that more pods were evicted with cleave than without it.
func (o *Outcome) Worse() bool { return o.Cleave.Evicted > o.Kubelet.Evicted }

// Play plays the first incidents of a seed.
func Play(seed uint64, many int) ([]Outcome, error) {
	out, faults := make([]Outcome, many), make([]error, many)
	var wg sync.WaitGroup
	workers := runtime.GOMAXPROCS(0)
	for w := range workers {
		wg.Go(func() {
			for i := w; i < many; i += workers {
				out[i], faults[i] = one(seed, uint64(i))
			}
		})
	}
	wg.Wait()
	for i, err := range faults {
		if err != nil {
			return nil, fmt.Errorf("incident %d of seed %d: %w", i, seed, err)
		}
	}
	return out, nil
}

func one(seed, number uint64) (Outcome, error) {
	o := Outcome{Number: number, Incident: New(seed, number)}
	results := map[sim.Profile]*sim.Result{}
	for profile, costs := range map[sim.Profile]*sim.Costs{sim.KubeletProfile: &o.Kubelet, sim.CleaveProfile: &o.Cleave} {
		r, err := sim.Play(o.Incident.World, profile)
		if err != nil {
			return o, err
		}
		*costs, results[profile] = r.Costs, r
	}
	o.byMarks = byMarks(results[sim.CleaveProfile])
	var err error
	o.Bound, o.Possible, err = sim.Bound(o.Incident.World)
	if o.Worse() {
		o.Why = o.reason(results[sim.KubeletProfile], results[sim.CleaveProfile])
	}
	return o, err
}

// Report writes the outcomes of all incidents, as lines of figures.
func Report(w io.Writer, outcomes []Outcome) {
	type sum struct {
		sim.Costs
		avoidable, inVain, noNeed int
		// noNeedThird is the part of noNeed on a third disk.
		noNeedThird int
	}
	var kubelet, cleave sum
	worse, better, bound, some, none := 0, 0, 0, 0, 0
	reasons := map[Reason]int{}
	for i := range outcomes {
		o := &outcomes[i]
		for of, costs := range map[*sum]sim.Costs{&kubelet: o.Kubelet, &cleave: o.Cleave} {
			of.Evicted += costs.Evicted
			of.Innocent += costs.Innocent
			of.NoSpace += costs.NoSpace
			of.BeyondNeedBytes += costs.BeyondNeedBytes
			of.PulledAgain += costs.PulledAgain
			of.TurnedAway += costs.TurnedAway
			switch {
			case !o.Possible:
				of.inVain += costs.Evicted
			case o.Bound == 0:
				of.noNeed += costs.Evicted
				if o.Why == ThirdDisk {
					of.noNeedThird += costs.Evicted
				}
				of.avoidable += costs.Evicted
			default:
				of.avoidable += max(0, costs.Evicted-o.Bound)
			}
		}
		switch {
		case !o.Possible:
			none++
		case o.Bound > 0:
			some++
			bound += o.Bound
		}
		if o.Worse() {
			worse++
			reasons[o.Why]++
		} else if o.Cleave.Evicted < o.Kubelet.Evicted {
			better++
		}
	}
	line := func(name string, value any, unit string) {
		fmt.Fprintf(w, "BENCH incidents.%s %v %s\n", name, value, unit)
	}
	line("count", len(outcomes), "incidents")
	line("worse", worse, "incidents")
	for _, why := range slices.Sorted(maps.Keys(reasons)) {
		line("worse."+string(why), reasons[why], "incidents")
	}
	line("better", better, "incidents")
	line("bound.some_must_go", some, "incidents")
	line("bound.none_would_do", none, "incidents")
	line("bound.evicted", bound, "pods")
	for _, of := range []struct {
		name string
		sum  sum
	}{{"kubelet", kubelet}, {"cleave", cleave}} {
		line(of.name+".evicted", of.sum.Evicted, "pods")
		line(of.name+".avoidable", of.sum.avoidable, "pods")
		line(of.name+".though_reclaim_would_do", of.sum.noNeed, "pods")
		line(of.name+".though_reclaim_would_do.third_disk", of.sum.noNeedThird, "pods")
		line(of.name+".in_vain", of.sum.inVain, "pods")
		line(of.name+".innocent", of.sum.Innocent, "pods")
		line(of.name+".no_space", int(of.sum.NoSpace/time.Second), "seconds")
		line(of.name+".beyond_need", of.sum.BeyondNeedBytes/gib, "GiB")
		line(of.name+".pulled_again", of.sum.PulledAgain, "images")
		line(of.name+".turned_away", of.sum.TurnedAway, "pods")
	}
	for _, l := range limits() {
		l.report(w, outcomes)
	}
}
