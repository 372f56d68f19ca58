package engine

import "time"

// passOfCleave ends a pass by cleave's policy: each disk is assessed, and the most urgent one that is due is handled.
func (c Config) passOfCleave(d Decision, s State, in Input, stats podStats, seen Observations, last map[Signal]time.Time) Decision {
	d.Disks = c.assess(s, in, stats, seen)
	for _, a := range d.Disks {
		t := a.EvictsAt()
		if a.Due() && seen[t.Signal].fresh(last, t.Signal) {
			d.Due = merge(d.Due, []Threshold{t})
		}
	}
	d.Choices = c.Options.choices(d.Due, seen)
	if len(d.Choices) == 0 {
		return c.calm(d, s, seen, last, in)
	}
	decide := func(t Threshold) Decision { return c.relieve(d, s, in, stats, seen, t) }
	return c.orOtherDisk(decide(d.Choices[0]), s, seen, decide)
}

// relieve plans how to resolve one of the due thresholds. The victim is that of the disk's assessment. Memory and process
// IDs have none; they are handled only without the option DisksOnly, and then as by the kubelet.
func (c Config) relieve(d Decision, s State, in Input, stats podStats, seen Observations, t Threshold) Decision {
	a := c.Assessed(s, d, t.Signal)
	if a == nil {
		return c.relieveAsKubelet(d, s, in, stats, seen, t)
	}
	d, ok := c.plan(d, s, in, stats, seen, t)
	if !ok {
		return d
	}
	d.Victim = a.Victim
	d.NoVictim = a.NoVictim
	d.Further = a.Further
	d.Barred = a.Barred
	return d
}
