package sim

import (
	"math"
	"slices"
)

// quiet is the number of ticks from now on in which all writers just continue at the same rate,
// with room for everything. These ticks can be played at once, with the same result.
func (n *node) quiet() int64 {
	next := int64(math.MaxInt64)
	at := func(tick int64) {
		if tick >= n.now {
			next = min(next, tick)
		}
	}
	at((n.now + ticks(runtimeScan) - 1) / ticks(runtimeScan) * ticks(runtimeScan)) // and with it everything that has a longer period
	for _, d := range n.disks {
		if len(d.arriving) > 0 {
			at(max(n.now, d.arriving[0].at))
		}
	}
	for _, c := range n.coming {
		at(max(n.now, c.at))
	}
	for _, l := range n.leaving {
		at(max(n.now, l.at))
	}
	for i := range n.world.Faults {
		at(ticks(n.world.Faults[i].From))
		at(ticks(n.world.Faults[i].Until))
	}
	at(max(n.now, min(n.kubelet.nextPass, n.kubelet.nextImages)))
	for _, p := range n.pods {
		if p.endsAt >= 0 {
			at(max(n.now, p.endsAt))
		}
		if p.starting {
			at(max(n.now, p.retry))
			continue
		}
		for i, inst := range p.instances {
			if inst != nil {
				at(inst.exitsAt)
			} else if p.next[i] >= 0 {
				at(max(n.now, p.next[i]))
			}
		}
	}
	n.eachFlow(func(f *flow) {
		at(f.from)
		at(f.until)
		at(f.unlinkAt)
	})
	many := next - n.now
	if many <= 0 {
		return 0
	}
	rates := n.rates()
	for i, d := range n.disks {
		// Each writer may have a fraction of a byte left over from before.
		if rate := rates[i].bytes; rate > 0 {
			many = min(many, max(0, d.free()-rate)/(rate/ticksPerSecond+1))
		}
		if rate := rates[i].inodes; rate > 0 && d.spec.Inodes > 0 {
			many = min(many, max(0, d.freeInodes()-rate)/(rate/ticksPerSecond+1))
		}
	}
	return max(0, min(many, n.cleaveQuiet(rates)))
}

// eachFlow visits all writers.
func (n *node) eachFlow(visit func(*flow)) {
	for inst := range n.containers {
		for j := range inst.flows {
			visit(&inst.flows[j])
		}
	}
	for i := range n.hosts {
		visit(&n.hosts[i].flow)
	}
}

// rate is how much is written to a disk in a second.
type rate struct{ bytes, inodes int64 }

// rates are the present rates of writers and pulls, for each disk.
func (n *node) rates() []rate {
	rates := make([]rate, len(n.disks))
	n.eachFlow(func(f *flow) {
		if n.now < f.from || f.until >= 0 && n.now >= f.until {
			return
		}
		r := &rates[slices.Index(n.disks, f.to.on)]
		if r.inodes += f.spec.InodesPerSecond; f.spec.AtMostBytes == 0 || f.written < f.spec.AtMostBytes {
			r.bytes += f.spec.BytesPerSecond
		}
	})
	for _, p := range n.pods {
		if p.starting && p.retry <= n.now {
			rates[n.world.Image].bytes += n.world.PullBytesPerSecond
		}
	}
	return rates
}
