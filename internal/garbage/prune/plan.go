package prune

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment/fix"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// Plan is what a prune deletes, and afterwards what it has deleted.
type Plan struct {
	// DryRun says that it has not been carried out.
	DryRun bool `json:"dryRun"`
	// Items are in the order of deletion.
	Items Items `json:"items"`
	// Offers are what further kinds would add, each alone.
	Offers []Offer `json:"offers,omitempty"`
	Disks  []Disk  `json:"disks"`
	// Problems say what was not searched or has failed, and what to do about it.
	Problems []string `json:"problems,omitempty"`

	request Request
	// tooYoung counts the items that only their age keeps.
	tooYoung int
	// survey has the garbage that is old enough, in order.
	survey reclaim.Survey
}

// Offer is what would also be deleted with `--include`.
type Offer struct {
	Include []string `json:"include"`
	// Price is what would be lost.
	Price string `json:"price"`
	Items Items  `json:"items"`
}

// Item is one thing to delete.
type Item struct {
	Kind  reclaim.Kind `json:"kind"`
	ID    string       `json:"id"`
	Name  string       `json:"name"`
	Since time.Time    `json:"since"`
	// Doubt is what speaks against pulling an image again, or what was not checked.
	Doubt string `json:"doubt,omitempty"`
	// Frees is what comes free by device, after the items before it.
	Frees map[string]Amount `json:"frees"`
	// Its outcome is one of these, or none if it was not tried. Kept is what the second look has found.
	Deleted bool   `json:"deleted,omitempty"`
	Kept    string `json:"kept,omitempty"`
	Error   string `json:"error,omitempty"`

	garbage reclaim.Garbage
	// noSpace says that it has failed for lack of space, or waits for an item that has.
	noSpace bool
}

// Amount is space and inodes.
type Amount = fix.Amount

// Items is a list of items.
type Items []Item

// Frees is what the items free on a device, or on all if that is empty.
func (list Items) Frees(device string) (sum Amount) {
	for _, item := range list {
		for on, a := range item.Frees {
			if device == "" || on == device {
				sum = sum.Plus(a)
			}
		}
	}
	return sum
}

// Where returns the items that match.
func (list Items) Where(match func(Item) bool) Items {
	return slices.DeleteFunc(slices.Clone(list), func(i Item) bool { return !match(i) })
}

// Disk is a filesystem of the node.
type Disk struct {
	// Filesystem has its figures before the prune.
	fsstats.Filesystem
	// Expected is what the items free there.
	Expected Amount `json:"expected"`
	// Gained is by how much less is used afterwards, whatever others have written, and AvailableAfter is what is
	// available then.
	Gained         *Amount `json:"gained,omitempty"`
	AvailableAfter *uint64 `json:"availableBytesAfter,omitempty"`
	// BelowTarget says that it does not reach the target.
	BelowTarget bool `json:"belowTarget,omitempty"`

	// path is a folder on it.
	path string
}

// Folder is one on the disk, for [Pruner.ForDisk].
func (d Disk) Folder() string { return d.path }

// NewPlan picks from a survey. It is pure.
func NewPlan(s reclaim.Survey, places []fsstats.Place, r Request, now time.Time) *Plan {
	p := &Plan{DryRun: true, request: r}
	for _, err := range s.Problems {
		p.Problems = append(p.Problems, termtext.WithoutRPC(err.Error()))
	}
	for _, place := range places {
		if !place.Missing && !slices.ContainsFunc(p.Disks, func(d Disk) bool { return d.Device == place.Filesystem.Device }) {
			p.Disks = append(p.Disks, Disk{Filesystem: place.Filesystem, path: place.Path})
		}
	}
	s.Garbage = slices.DeleteFunc(inOrder(s.Garbage), func(g reclaim.Garbage) bool {
		young := r.OlderThan > 0 && now.Sub(g.Since) < time.Duration(r.OlderThan)
		if young && r.lacks(g) == nil {
			p.tooYoung++
		}
		return young
	})
	p.pickFrom(s)
	return p
}

// For is the plan without the garbage that has nothing on a device, unless other garbage there has to wait for it.
func (p *Plan) For(device string) *Plan {
	s, needed := p.survey, map[string]bool{}
	for _, g := range slices.Backward(s.Garbage) {
		if needed[g.ID] = needed[g.ID] || liesOn(s, g, device); needed[g.ID] {
			for _, id := range g.After {
				needed[id] = true
			}
		}
	}
	s.Garbage = slices.DeleteFunc(slices.Clone(s.Garbage), func(g reclaim.Garbage) bool { return !needed[g.ID] })
	if len(p.Disks) == 1 && len(s.Garbage) == len(p.survey.Garbage) {
		return p
	}
	one := &Plan{DryRun: true, Disks: slices.Clone(p.Disks), Problems: p.Problems, request: p.request, tooYoung: p.tooYoung}
	one.pickFrom(s)
	for i, d := range one.Disks {
		one.Disks[i].BelowTarget = d.BelowTarget && d.Device.String() == device
	}
	return one
}

// Unsure is the most that the missing answers of registries could add on a device. bounded is false if the plan has other problems too.
func (p *Plan) Unsure(device string) (most Amount, bounded bool) {
	sure, all := p.survey, Request{Include: Optional()}
	if slices.ContainsFunc(sure.Problems, func(err error) bool { return !errors.Is(err, reclaim.ErrUnsure) }) {
		return most, false
	}
	sure.Garbage = slices.DeleteFunc(slices.Clone(sure.Garbage), func(g reclaim.Garbage) bool { return g.Unsure })
	return newTally(p.survey, p.Disks).pick(all).Frees(device).Minus(newTally(sure, p.Disks).pick(all).Frees(device)), true
}

// pickFrom fills in the items, the offers, and what the disks gain.
func (p *Plan) pickFrom(s reclaim.Survey) {
	r := p.request
	p.survey, p.Items = s, newTally(s, p.Disks).pick(r)
	for i := range p.Disks {
		d := &p.Disks[i]
		d.Expected = p.Items.Frees(d.Device.String())
		lacks := r.Free.missing(d.Filesystem)
		d.BelowTarget = lacks.Bytes > d.Expected.Bytes || lacks.Inodes > d.Expected.Inodes
	}
	for _, g := range s.Garbage {
		lacks := r.lacks(g)
		if lacks == nil || slices.ContainsFunc(p.Offers, func(o Offer) bool { return slices.Equal(o.Include, lacks) }) {
			continue
		}
		t, wider := newTally(s, p.Disks), r
		wider.Include = slices.Concat(r.Include, lacks)
		t.pick(r)
		p.Offers = append(p.Offers, Offer{Include: lacks, Price: kinds[g.Kind].price, Items: t.pick(wider)})
	}
	p.Offers = slices.DeleteFunc(p.Offers, func(o Offer) bool { return len(o.Items) == 0 })
}

// inOrder sorts garbage by kind. What has to wait for other garbage comes after that.
func inOrder(all []reclaim.Garbage) []reclaim.Garbage {
	ranks := map[string]int{}
	for _, g := range all {
		ranks[g.ID] = rank(g.Kind)
		for _, id := range g.After {
			ranks[g.ID] = max(ranks[g.ID], ranks[id])
		}
	}
	return slices.SortedStableFunc(slices.Values(all), func(a, b reclaim.Garbage) int { return cmp.Compare(ranks[a.ID], ranks[b.ID]) })
}

// tally adds up what comes free as garbage is picked, with shared layers and files counted once.
type tally struct {
	survey  reclaim.Survey
	disks   []Disk
	removal *inventory.Removal
	// picked has IDs, counted the names of files, and freed devices.
	picked, counted map[string]bool
	freed           map[string]Amount
}

func newTally(s reclaim.Survey, disks []Disk) *tally {
	t := &tally{survey: s, disks: disks, picked: map[string]bool{}, counted: map[string]bool{}, freed: map[string]Amount{}}
	if s.Picture != nil {
		t.removal = s.Picture.Removal()
	}
	return t
}

// pick returns the further items that a request allows.
func (t *tally) pick(r Request) Items {
	out := Items{}
	for _, g := range t.survey.Garbage {
		blocked := slices.ContainsFunc(g.After, func(id string) bool { return !t.picked[id] })
		if t.picked[g.ID] || t.counted[g.ID] || blocked || r.lacks(g) != nil || r.Free.text != "" && !t.helps(g, r.Free) {
			continue
		}
		item := Item{Kind: g.Kind, ID: g.ID, Name: g.Name, Since: g.Since, Doubt: g.Doubt, Frees: map[string]Amount{}, garbage: g}
		for _, f := range t.remove(g) {
			a := Amount{Bytes: f.Bytes, Inodes: f.Inodes}
			item.Frees[f.Filesystem], t.freed[f.Filesystem] = item.Frees[f.Filesystem].Plus(a), t.freed[f.Filesystem].Plus(a)
		}
		out = append(out, item)
	}
	return out
}

func (t *tally) remove(g reclaim.Garbage) (freed []inventory.Figure) {
	if t.picked[g.ID] = true; t.removal != nil {
		freed = t.removal.Remove(g.Object).PerFilesystem
	}
	for name, f := range g.Files {
		if !t.counted[name] {
			t.counted[name], freed = true, append(freed, f)
		}
	}
	return freed
}

// helps says that garbage may hold data on a disk that is still below the target.
func (t *tally) helps(g reclaim.Garbage, target Target) bool {
	return slices.ContainsFunc(t.disks, func(d Disk) bool {
		device := d.Device.String()
		lacks, freed := target.missing(d.Filesystem), t.freed[device]
		return (lacks.Bytes > freed.Bytes || lacks.Inodes > freed.Inodes) && liesOn(t.survey, g, device)
	})
}

// liesOn says that garbage may hold data on a device. An object of the store may share that data, so it can help without
// freeing anything by itself.
func liesOn(s reclaim.Survey, g reclaim.Garbage, device string) bool {
	for _, f := range g.Files {
		if f.Filesystem == device {
			return true
		}
	}
	shares := g.Object.Image != "" || g.Object.Lease != ""
	return shares && s.Picture != nil && s.Picture.Total.On(device).Inodes > 0
}
