package survey

import (
	"slices"

	"github.com/cleave-cri/cleave/internal/fix"
	"github.com/cleave-cri/cleave/internal/prune"
	"github.com/cleave-cri/cleave/reclaim"
)

// sumUp sums up a plan for each of its disks. A command deletes from all disks, so its text counts all items.
func sumUp(plan *prune.Plan) *fix.Prunable {
	out := &fix.Prunable{Problems: plan.Problems}
	for _, d := range plan.Disks {
		device := d.Device.String()
		add := func(o prune.Offer, all prune.Items, risk fix.Risk) {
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
			if !slices.Contains(o.Include, string(reclaim.Journals)) { // journalctl does that better
				out.Prunes = append(out.Prunes, fix.Prune{Device: device, Include: o.Include, What: all.String(), Price: o.Price, Risk: risk, Amount: all.Frees(device)})
			}
		}
		add(prune.Offer{Items: plan.Items}, plan.Items, fix.Safe)
		for _, o := range plan.Offers {
			risk := fix.Lossy
			if o.Irreplaceable() {
				risk = fix.Ask
			}
			add(o, slices.Concat(plan.Items, o.Items), risk)
		}
	}
	out.Sums = slices.DeleteFunc(out.Sums, func(s fix.Sum) bool { return s.Amount == fix.Amount{} })
	return out
}
