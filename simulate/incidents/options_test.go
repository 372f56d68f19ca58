package incidents

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/engine/sim"
)

// benchOptions plays each incident with cleave, without options and with each of some. Options that
// are joined by + are switched on together.
func benchOptions(t *testing.T, seed, many uint64, options []string) {
	play := func(number uint64, option string) sim.Costs {
		w := Plain.New(seed, number).World
		// With and without options, each crash loop has left 200 000 termination messages.
		for _, p := range w.Pods {
			for i, c := range p.Containers {
				if c.RestartsAfter != nil {
					p.Containers[i].Messages = 200_000
				}
			}
		}
		for name := range strings.SplitSeq(option, "+") {
			switch name {
			case "off":
			case "keep": // every third image
				for i := 0; i < len(w.Images); i += 3 {
					w.Cleave.Keep = append(w.Cleave.Keep, w.Images[i].Name)
				}
			case "leftovers":
				w.Cleave.Leftovers = true
			case "roomBeforePull":
				w.Cleave.RoomBeforePull = true
			default:
				t.Fatalf("there is no option %q", name)
			}
		}
		r, err := sim.Play(w, sim.CleaveProfile)
		if err != nil {
			t.Fatal(err)
		}
		return r.Costs
	}
	off := make([]sim.Costs, many)
	for _, option := range append([]string{"off"}, options...) {
		var sum sim.Costs
		worse, better, changed := 0, 0, 0
		for i := range many {
			on := play(i, option)
			if option == "off" {
				off[i] = on
			}
			if on.Evicted > off[i].Evicted {
				worse++
				t.Logf("worse: %d: %d pods are evicted with %s, %d without", i, on.Evicted, option, off[i].Evicted)
			} else if on.Evicted < off[i].Evicted {
				better++
			}
			if on != off[i] {
				changed++
			}
			sum.Evicted += on.Evicted
			sum.NoSpace += on.NoSpace
			sum.PulledAgain += on.PulledAgain
		}
		line := func(name string, value int, unit string) {
			fmt.Fprintf(os.Stdout, "BENCH incidents.%s.%s %d %s\n", option, name, value, unit)
		}
		line("changed", changed, "incidents")
		line("worse", worse, "incidents")
		line("better", better, "incidents")
		line("evicted", sum.Evicted, "pods")
		line("no_space", int(sum.NoSpace.Seconds()), "seconds")
		line("pulled_again", sum.PulledAgain, "images")
	}
}
