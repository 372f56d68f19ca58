package incidents

import (
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/sim"
)

// writerShare says that the harm of a writer counts a tenth.
const writerShare = 10

// Costs are those of one play of an incident, or of several.
type Costs struct {
	sim.Costs
	Harm time.Duration
	// Bystanders counts their evictions for a threshold.
	Bystanders int
}

func (i Incident) costs(r *sim.Result) Costs {
	c := Costs{Costs: r.Costs}
	for _, p := range r.Pods {
		if i.Writers[p.Name] {
			c.Harm += p.Harm / writerShare
		} else {
			c.Harm, c.Bystanders = c.Harm+p.Harm, c.Bystanders+p.ForThreshold
		}
	}
	return c
}

func (c *Costs) add(more Costs) {
	c.Harm += more.Harm
	c.Bystanders += more.Bystanders
	c.Evicted += more.Evicted
	c.NoSpace += more.NoSpace
	c.BeyondNeedBytes += more.BeyondNeedBytes
	c.PulledAgain += more.PulledAgain
}

// Outcome is the outcome of one incident.
type Outcome struct {
	Number   uint64
	Incident Incident
	// Kubelet are the costs with the kubelet alone, Cleave those with cleave beside it.
	Kubelet, Cleave Costs
	// Stopped is how many writers cleave has evicted, Needless how many of them for nothing.
	Stopped, Needless int
	// ShiftedBystanders are those that the kubelet alone evicts if its passes come half a period later: how much
	// of a difference is chance.
	ShiftedBystanders int
	// DaemonHarm is the harm that the incident's daemons do by themselves. No eviction or deletion prevents it.
	DaemonHarm time.Duration
}

// Worse says that more bystanders were evicted with cleave than without it.
func (o *Outcome) Worse() bool { return o.Cleave.Bystanders > o.Kubelet.Bystanders }

// Hurts says that a bystander was evicted with cleave, although no daemon of the host wrote.
func (o *Outcome) Hurts() bool { return len(o.Incident.World.Host) == 0 && o.Cleave.Bystanders > 0 }

func (o *Outcome) String() string {
	return fmt.Sprintf("%d (%s: %s): bystanders evicted: %d by the kubelet alone, %d with cleave; harm %.0f and %.0f s",
		o.Number, o.Incident.Platform, strings.Join(o.Incident.Kinds, ", "), o.Kubelet.Bystanders, o.Cleave.Bystanders, o.Kubelet.Harm.Seconds(), o.Cleave.Harm.Seconds())
}

// First returns a seed's first incidents that don't begin short, not played yet.
func (s Set) First(seed uint64, many int) (out []Outcome) {
	for number := uint64(0); len(out) < many; number++ {
		if i := s.New(seed, number); !i.BeginsShort {
			out = append(out, Outcome{Number: number, Incident: i})
		}
	}
	return out
}

// Play plays a seed's [Set.First] incidents.
func (s Set) Play(seed uint64, many int) ([]Outcome, error) {
	return playAll(seed, s.First(seed, many))
}

func playAll(seed uint64, out []Outcome) ([]Outcome, error) {
	var all errgroup.Group
	all.SetLimit(runtime.GOMAXPROCS(0))
	for i := range out {
		all.Go(func() error {
			if err := out[i].play(); err != nil {
				return fmt.Errorf("incident %d of seed %d: %w", out[i].Number, seed, err)
			}
			return nil
		})
	}
	return out, all.Wait()
}

func (o *Outcome) play() error {
	w := o.Incident.World
	alone, err := sim.Play(w, sim.KubeletProfile)
	if err != nil {
		return err
	}
	with, err := sim.Play(w, sim.CleaveProfile)
	if err != nil {
		return err
	}
	later := *w
	later.Kubelet.FirstPass += engine.LongestRest / 2
	shifted, err := sim.Play(&later, sim.KubeletProfile)
	if err != nil {
		return err
	}
	o.Kubelet, o.Cleave, o.ShiftedBystanders = o.Incident.costs(alone), o.Incident.costs(with), o.Incident.costs(shifted).Bystanders
	var stopped []string
	for _, e := range with.Events {
		if e.What == sim.PodEvicted && e.By == "cleave" && engine.Signal(e.Detail).Valid() && o.Incident.Writers[e.Subject] && !slices.Contains(stopped, e.Subject) {
			if stopped = append(stopped, e.Subject); sim.Needless(w, e) {
				o.Needless++
			}
		}
	}
	o.Stopped = len(stopped)
	if len(w.Host) == 0 {
		return nil
	}
	r, err := sim.Play(daemonsOnly(*w), sim.KubeletProfile)
	if err == nil {
		o.DaemonHarm = o.Incident.costs(r).Harm
	}
	return err
}

// daemonsOnly is a world as if all unused images had been deleted, and no new pod ever came.
func daemonsOnly(w sim.World) *sim.World {
	w.Pods = slices.DeleteFunc(slices.Clone(w.Pods), func(p sim.Pod) bool { return p.Starts > 0 })
	w.Images = slices.Clone(w.Images)
	for i := range w.Images {
		w.Images[i].Absent = !slices.ContainsFunc(w.Pods, func(p sim.Pod) bool { return p.Containers[0].Image == i })
	}
	return &w
}

// Totals are the sums of some outcomes.
type Totals struct {
	Kubelet, Cleave                                      Costs
	Count, WithoutDaemon, Hurt, Worse, Stopped, Needless int
	// WorseByChance counts the incidents in which the kubelet alone does worse if its passes are shifted.
	WorseByChance int
	// DaemonKubelet and DaemonCleave are the parts of Kubelet and Cleave from incidents with a daemon of the host.
	DaemonKubelet, DaemonCleave Costs
	// DaemonHarm is the sum of [Outcome.DaemonHarm].
	DaemonHarm time.Duration
}

// Sum adds up outcomes.
func Sum(outcomes []Outcome) (t Totals) {
	for i := range outcomes {
		o := &outcomes[i]
		t.Kubelet.add(o.Kubelet)
		t.Cleave.add(o.Cleave)
		t.Count, t.Stopped, t.Needless = t.Count+1, t.Stopped+o.Stopped, t.Needless+o.Needless
		if len(o.Incident.World.Host) == 0 {
			t.WithoutDaemon++
		} else {
			t.DaemonKubelet.add(o.Kubelet)
			t.DaemonCleave.add(o.Cleave)
			t.DaemonHarm += o.DaemonHarm
		}
		if o.Hurts() {
			t.Hurt++
		}
		if o.Worse() {
			t.Worse++
		}
		if o.ShiftedBystanders > o.Kubelet.Bystanders {
			t.WorseByChance++
		}
	}
	return t
}

// Report writes the totals of a set, as lines of figures.
func (t Totals) Report(w io.Writer, s Set) {
	line := func(name string, value any, unit string) {
		fmt.Fprintf(w, "BENCH incidents.%s.%s %v %s\n", s, name, value, unit)
	}
	share := func(name string, part, of int) {
		line(name, fmt.Sprintf("%.2f", 100*float64(part)/float64(max(of, 1))), "%")
	}
	line("count", t.Count, "incidents")
	share("harm", int(t.Cleave.Harm.Seconds()), int(t.Kubelet.Harm.Seconds()))
	share("harm_by_daemons_alone", int(t.DaemonHarm.Seconds()), int(t.Kubelet.Harm.Seconds()))
	share("bystanders_evicted", t.Cleave.Bystanders, t.Kubelet.Bystanders)
	share("harm_without_daemon", int((t.Cleave.Harm - t.DaemonCleave.Harm).Seconds()), int((t.Kubelet.Harm - t.DaemonKubelet.Harm).Seconds()))
	share("bystanders_without_daemon", t.Cleave.Bystanders-t.DaemonCleave.Bystanders, t.Kubelet.Bystanders-t.DaemonKubelet.Bystanders)
	share("hurt_without_daemon", t.Hurt, t.WithoutDaemon)
	share("worse", t.Worse, t.Count)
	share("worse_by_chance", t.WorseByChance, t.Count)
	share("stopped_for_nothing", t.Needless, t.Stopped)
	line("stopped", t.Stopped, "writers")
	for _, of := range []struct {
		name string
		Costs
	}{{"kubelet", t.Kubelet}, {"cleave", t.Cleave}} {
		line(of.name+".harm", int(of.Harm.Seconds()), "seconds")
		line(of.name+".evicted", of.Evicted, "pods")
		line(of.name+".bystanders", of.Bystanders, "pods")
		line(of.name+".no_space", int(of.NoSpace.Seconds()), "seconds")
		line(of.name+".beyond_need", of.BeyondNeedBytes/gib, "GiB")
		line(of.name+".pulled_again", of.PulledAgain, "images")
	}
}
