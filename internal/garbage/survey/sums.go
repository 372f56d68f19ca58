package survey

import (
	"slices"

	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/assessment/fix"
	"github.com/cleave-cri/cleave/internal/garbage/prune"
	"github.com/cleave-cri/cleave/reclaim"
)

// sumUp sums up a plan for each of its disks.
func sumUp(whole *prune.Plan) *fix.Prunable {
	out := &fix.Prunable{Problems: whole.Problems, Unsure: map[string]fix.Amount{}}
	for _, d := range whole.Disks {
		device := d.Device.String()
		if len(whole.Problems) > 0 {
			if most, bounded := whole.Unsure(device); bounded {
				out.Unsure[device] = most
			}
		}
		plan := whole.For(device)
		add := func(o prune.Offer, all prune.Items, risk finding.Risk) {
			if o.Items.Frees(device) == (prune.Amount{}) {
				return
			}
			seen := map[reclaim.Kind]bool{}
			for _, item := range o.Items {
				// An offer also has what only its deletion makes unused.
				if kind := string(item.Kind); !seen[item.Kind] && (o.Include == nil || slices.Equal(o.Include, []string{kind})) {
					seen[item.Kind] = true
					same := o.Items.Where(func(i prune.Item) bool { return i.Kind == item.Kind })
					out.Sums = append(out.Sums, fix.Sum{Device: device, Kind: kind, What: same.String(), Amount: same.Frees(device)})
				}
			}
			// journalctl does better with journals, and a missing answer is no reason to take a risk.
			if !slices.Contains(o.Include, string(reclaim.Journals)) && !slices.Contains(o.Include, string(reclaim.UncheckedImages)) {
				p := fix.Prune{Device: device, Include: o.Include, What: all.String(), Price: all.Price(), Risk: risk, Amount: all.Frees(device)}
				if count(whole, o.Include) > len(all) {
					p.Disk = d.Folder()
				}
				if risk == finding.Safe && all.LosesData() {
					p.Risk = finding.Lossy
				}
				out.Prunes = append(out.Prunes, p)
			}
		}
		add(prune.Offer{Items: plan.Items}, plan.Items, finding.Safe)
		for _, o := range plan.Offers {
			risk := finding.Lossy
			if o.Irreplaceable() {
				risk = finding.Ask
			}
			add(o, slices.Concat(plan.Items, o.Items), risk)
		}
	}
	out.Sums = slices.DeleteFunc(out.Sums, func(s fix.Sum) bool { return s.Amount == fix.Amount{} })
	return out
}

// count is how many items a plan deletes with one of its offers.
func count(plan *prune.Plan, include []string) int {
	if at := slices.IndexFunc(plan.Offers, func(o prune.Offer) bool { return slices.Equal(o.Include, include) }); at >= 0 {
		return len(plan.Items) + len(plan.Offers[at].Items)
	}
	return len(plan.Items)
}
