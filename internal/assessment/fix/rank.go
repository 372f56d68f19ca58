package fix

import (
	"cmp"
	"slices"

	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// mostSteps is how many lines a disk gets.
const mostSteps = 3

// gain is what a step adds to a plain prune.
func (d Disk) gain(s finding.Step) int64 {
	return d.Of(Amount{s.Bytes - s.SharedBytes, s.Inodes - s.SharedInodes})
}

// trivial says that a step is not worth a line.
func (d Disk) trivial(s finding.Step) bool {
	return d.gain(s) <= min(d.Capacity/100, d.Of(Amount{Bytes: 256 << 20, Inodes: 10_000}))
}

// Rank picks the steps for a disk, the least risky first. It takes a greater risk only while the lesser ones are not
// enough, or for a lossy step that gains more than all before it.
func (d Disk) Rank(candidates []finding.Step) (out []finding.Step) {
	largestFirst := func(a, b finding.Step) int { return cmp.Compare(d.gain(b), d.gain(a)) }
	list := slices.DeleteFunc(slices.Clone(candidates), func(s finding.Step) bool { return s.Device != d.Device || d.trivial(s) })
	slices.SortStableFunc(list, largestFirst)
	var gained int64
	for _, risk := range []finding.Risk{finding.Safe, finding.Lossy, finding.Disruptive, finding.Ask} {
		for _, s := range list {
			enough := len(out) > 0 && d.Available+gained >= d.Enough
			if s.Risk != risk || risk == finding.Disruptive && !d.Short || enough && risk != finding.Safe && (risk != finding.Lossy || d.gain(s) <= gained) {
				continue
			}
			if out, gained = append(out, s), gained+d.gain(s); len(out) > mostSteps {
				least := slices.Index(out, slices.MaxFunc(out, largestFirst))
				gained -= d.gain(out[least])
				out = slices.Delete(out, least, least+1)
			}
			if risk == finding.Disruptive || risk == finding.Ask { // one of each
				break
			}
		}
	}
	return d.withGains(out)
}

// withGains puts each step's gain before its text.
func (d Disk) withGains(steps []finding.Step) []finding.Step {
	for i, s := range steps {
		switch gain := d.Format(Amount{s.Bytes, s.Inodes}); {
		case s.Risk == finding.Ask:
		case s.Roughly:
			steps[i].Text = "frees about " + gain + ": " + s.Text
		case s.Grows:
			steps[i].Text = "adds " + gain + ": " + s.Text
		case d.ReserveBytes > s.Bytes/20:
			steps[i].Text = "frees " + gain + " (if the disk has a reserve for root, up to " + termtext.Bytes(uint64(min(d.ReserveBytes, s.Bytes))) + " refills that): " + s.Text
			d.ReserveBytes -= d.gain(s)
		default:
			steps[i].Text, d.ReserveBytes = "frees "+gain+": "+s.Text, 0
		}
	}
	return steps
}
