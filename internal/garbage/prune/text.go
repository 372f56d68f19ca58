package prune

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// shownNames is how many items of a kind are named unless all are asked for.
const shownNames = 3

// byKind splits a list.
func (list Items) byKind() (out []Items) {
	for _, k := range engine.GarbageKinds() {
		if some := list.Where(func(i Item) bool { return string(i.Kind) == k.Name }); len(some) > 0 {
			out = append(out, some)
		}
	}
	return out
}

// byName has one list for each name, the largest first.
func (list Items) byName() (out []Items) {
	places := map[string]int{}
	for _, item := range list {
		if _, ok := places[item.Name]; !ok {
			places[item.Name], out = len(out), append(out, nil)
		}
		out[places[item.Name]] = append(out[places[item.Name]], item)
	}
	slices.SortStableFunc(out, func(a, b Items) int { return cmp.Compare(b.Frees("").Bytes, a.Frees("").Bytes) })
	return out
}

// String counts the items by kind: "1 broken pull, 15 unused images".
func (list Items) String() string {
	var parts []string
	for _, some := range list.byKind() {
		if k, n := kinds[some[0].Kind], len(some.byName()); n == 1 {
			parts = append(parts, "1 "+k.one)
		} else {
			parts = append(parts, fmt.Sprint(n, " ", k.many))
		}
	}
	return strings.Join(parts, ", ")
}

func size(bytes int64) string { return termtext.Bytes(uint64(max(bytes, 0))) }

// writeNames prints a line for the largest items, or for all.
func (list Items) writeNames(out *termtext.Writer, all bool) {
	named := list.byName()
	for i, one := range named {
		if !all && i == shownNames && len(named) > i+1 {
			out.Printf("%12s and %d more (--verbose lists all)\n", "", len(named)-i)
			return
		}
		out.Printf("%12s %s\n", "", termtext.Name(one[0].Name))
	}
}

// doubts are the first few of the items' doubts, each once.
func (list Items) doubts() (out []string) {
	for _, item := range list {
		if item.Doubt != "" && !slices.Contains(out, item.Doubt) {
			out = append(out, item.Doubt)
		}
	}
	if more := len(out) - shownNames; more > 0 {
		return append(out[:shownNames], fmt.Sprint("and ", more, " more of these"))
	}
	return out
}

func (list Items) writeDoubts(out *termtext.Writer) {
	for _, doubt := range list.doubts() {
		out.Printf("%12s (%s)\n", "", doubt)
	}
}

// WritePlan prints what would be deleted, and what else could be. verbose names every item.
func (p *Plan) WritePlan(w io.Writer, verbose bool) error {
	out := termtext.NewWriter(w)
	switch {
	case len(p.Items) > 0:
		out.Printf("To delete:\n")
	case p.request.Free.text != "" && !slices.ContainsFunc(p.Disks, func(d Disk) bool { return d.BelowTarget }):
		out.Printf("Nothing to delete: every disk has %s free.\n", p.request.Free.text)
	case p.tooYoung > 0:
		out.Printf("Nothing is old enough: --older-than keeps %s.\n", termtext.Count(p.tooYoung, "item"))
	case len(p.Offers) > 0:
		out.Printf("Nothing can be deleted without a loss.\n")
	case len(p.Problems) > 0:
		out.Printf("Nothing was found to delete, but not everything could be searched.\n")
	default:
		out.Printf("Nothing was found to delete. `cleave status` says who uses the disks.\n")
	}
	for _, some := range p.Items.byKind() {
		out.Printf("%9s  %s\n", size(some.Frees("").Bytes), strings.TrimSuffix(some.String()+": "+kinds[some[0].Kind].price, ": "))
		some.writeNames(out, verbose)
		some.writeDoubts(out)
	}
	if len(p.Offers) > 0 {
		out.Printf("Not deleted unless you add the flag:\n")
	}
	for _, o := range p.Offers {
		out.Printf("%9s  --include %s: %s; %s\n", size(o.Items.Frees("").Bytes), strings.Join(o.Include, ","), o.Items, o.Price)
		if verbose {
			o.Items.writeNames(out, true)
		}
		o.Items.writeDoubts(out)
	}
	for _, d := range p.Disks {
		if d.Expected != (Amount{}) || d.BelowTarget {
			out.Printf("%s has %s free of %s, and gains %s%s.\n", d.name(), termtext.Bytes(d.AvailableBytes), termtext.Bytes(d.CapacityBytes), d.amount(d.Expected), p.missed(d))
		}
	}
	for _, problem := range p.Problems {
		out.Printf("! %s\n", problem)
	}
	return out.Err()
}

// WriteOutcome prints what was deleted, and what the disks have gained.
func (p *Plan) WriteOutcome(w io.Writer, verbose bool) error {
	out, deleted := termtext.NewWriter(w), p.Items.Where(func(i Item) bool { return i.Deleted })
	out.Printf("\nDeleted %s.\n", cmp.Or(deleted.String(), "nothing"))
	left := slices.Concat(p.Items.Where(func(i Item) bool { return i.Error != "" }), p.Items.Where(func(i Item) bool { return i.Kept != "" }))
	for i, item := range left {
		if !verbose && i == 2*shownNames {
			out.Printf("%d more were not deleted (--verbose lists all).\n", len(left)-i)
			break
		}
		out.Printf("Not deleted: %s: %s\n", termtext.Name(item.Name), cmp.Or(item.Error, item.Kept))
	}
	for _, d := range p.Disks {
		if d.Gained == nil || d.Expected == (Amount{}) {
			continue
		}
		out.Printf("%s has gained %s, and has %s free of %s%s.\n", d.name(), d.amount(*d.Gained), termtext.Bytes(*d.AvailableAfter), termtext.Bytes(d.CapacityBytes), p.missed(d))
		if reserved := d.Gained.Bytes - int64(*d.AvailableAfter); d.AvailableBytes == 0 && reserved > max(d.Gained.Bytes/50, 1<<20) {
			out.Printf("%s of that has refilled the filesystem's reserve.\n", size(reserved))
		}
		if d.fallsShort(deleted.Frees(d.Device.String()).Bytes) {
			out.Printf("That is less than expected: others have written meanwhile, the runtime's databases have grown, or something still holds the data. `cleave status` says who.\n")
		}
	}
	return out.Err()
}

func (p *Plan) missed(d Disk) string {
	if d.BelowTarget {
		return ": not enough for " + p.request.Free.text
	}
	return ""
}

func (d Disk) name() string { return termtext.Name(d.Source) + " on " + termtext.Name(d.Mountpoint) }

// amount has the inodes only for a disk that has less of them left than of its space.
func (d Disk) amount(a Amount) string {
	if d.InodesFree != nil && float64(*d.InodesFree)/float64(*d.InodesTotal) < float64(d.AvailableBytes)/float64(d.CapacityBytes) {
		return size(a.Bytes) + " and " + termtext.Count(max(a.Inodes, 0), "inode")
	}
	return size(a.Bytes)
}
