package node

import (
	"cmp"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment/history"
)

// Rates are what has grown between two looks.
type Rates struct {
	At time.Time
	// Holders has the growth of each holder in a second. That of [HolderNone] is the whole filesystem's.
	Holders map[HolderID]Rate
}

// of is a holder's. r may be nil.
func (r *Rates) of(id HolderID) history.Amount {
	if r == nil {
		return history.Amount{}
	}
	return history.Amount{Bytes: int64(r.Holders[id].Bytes), Inodes: int64(r.Holders[id].Inodes)}
}

// Rate is the growth in a second.
type Rate struct {
	Bytes, Inodes float64
	// preallocated is the part of Bytes that lies past the ends of files.
	preallocated float64
}

func (r Rate) plus(more Rate) Rate {
	return Rate{r.Bytes + more.Bytes, r.Inodes + more.Inodes, r.preallocated + more.preallocated}
}

// sighting is what a holder or a filesystem had at one time.
type sighting struct {
	amount
	preallocated int64
	at           time.Time
}

func (s sighting) since(then sighting) Rate {
	perSecond := func(change int64) float64 { return history.PerSecond(change, then.at, s.at) }
	return Rate{perSecond(s.bytes - then.bytes), perSecond(s.inodes - then.inodes), perSecond(s.preallocated - then.preallocated)}
}

// rateBetween is the growth of a filesystem between two measurements; zero unless the second one is later.
func rateBetween(then, now fsstats.Filesystem) Rate {
	return sighting{amount: usedOf(now), at: now.MeasuredAt}.since(sighting{amount: usedOf(then), at: then.MeasuredAt})
}

// withWalked adds to the rates of writers those of the owners of folders, and those of the filesystems between two states.
func (o *Once) withWalked(rates map[HolderID]Rate, before, after *State) map[HolderID]Rate {
	for _, e := range after.Ledger {
		if rate, ok := o.walks.rate(e.Key); ok && e.Class != "" {
			rates[e.holder()] = rates[e.holder()].plus(rate)
		}
	}
	for _, p := range after.Layout.Places {
		now := p.Filesystem
		i := slices.IndexFunc(before.Layout.Places, func(p fsstats.Place) bool { return p.Filesystem.Same(now) })
		if id := (HolderID{now.Device.String(), HolderNone}); i >= 0 {
			rates[id] = rateBetween(before.Layout.Places[i].Filesystem, now)
		}
	}
	return asWritten(rates, after.Layout)
}

// asWritten replaces the growth of blocks on xfs with that of the data in them. xfs reserves up to gigabytes past the end of
// a file that is appended to, so a steady writer takes nothing for minutes, and then much at once.
func asWritten(rates map[HolderID]Rate, layout fsstats.Layout) map[HolderID]Rate {
	out := map[HolderID]Rate{}
	for id, r := range rates {
		out[id] = out[id].plus(r)
		if slices.ContainsFunc(layout.Places, func(p fsstats.Place) bool {
			return p.Filesystem.Type == "xfs" && p.Filesystem.Device.String() == id.device
		}) {
			for _, id := range []HolderID{id, {id.device, HolderNone}} {
				out[id] = out[id].plus(Rate{Bytes: -r.preallocated})
			}
		}
	}
	return out
}

func (e *Entry) holder() HolderID {
	return HolderID{e.Device.String(), cmp.Or(e.Owner.UID, e.Owner.Name)}
}
