package node

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/history"
)

// ContinueHistory puts the samples of earlier processes before those of this one.
func (o *Observer) ContinueHistory(samples []history.Sample) {
	archived := history.Trend{}.With(samples)
	o.publishMu.Lock()
	defer o.publishMu.Unlock()
	o.archived = archived
}

// Sample is the disk at a moment, with those of some holders that are on it.
func (d Disk) Sample(holders []Holder, now time.Time) history.Sample {
	var total, free uint64
	used, limited := d.InodesUsed()
	if limited {
		total, free = *d.InodesTotal, *d.InodesFree
	}
	rest, role := unindexed(d.Filesystem, d.Account), cmp.Or(d.Roles...)
	s := history.Sample{
		At: now, ID: string(role), Name: d.Label(), Unindexed: history.Amount{Bytes: rest.bytes, Inodes: rest.inodes},
		Capacity: history.AmountOf(d.CapacityBytes, total), Used: history.AmountOf(d.UsedBytes, used), Available: history.AmountOf(d.AvailableBytes, free),
	}
	if role.Further() { // several may have that role
		s.ID += " " + cmp.Or(d.FSID, d.Mountpoint)
	}
	for _, role := range d.Roles {
		s.Roles = append(s.Roles, string(role))
	}
	device := d.Device.String()
	for _, h := range holders {
		if h.Device == device {
			s.Owners = append(s.Owners, h.part())
		}
	}
	if len(s.Owners) == 0 {
		return s
	}
	for _, c := range d.Classes {
		s.Kinds = append(s.Kinds, history.Part{Name: c.Class, Amount: history.AmountOf(c.Bytes, c.Inodes)})
	}
	if rest, ok := history.Find(s.Owners, HolderNone); ok {
		s.Kinds = append(s.Kinds, history.Part{Name: HolderNone, Amount: rest})
	}
	return s
}

func (h Holder) part() history.Part {
	return history.Part{
		ID: h.OwnerID(), Name: h.Label(), Amount: history.AmountOf(h.Bytes, h.Inodes), AtLeast: h.AtLeast, Traced: len(h.Parts) > 0 && len(h.Parts[0].Largest) > 0,
	}
}

// sampled returns a history with the samples of this state that are due.
func (s *State) sampled(t history.Trend, now time.Time) history.Trend {
	var samples []history.Sample
	holders := sync.OnceValue(s.Holders)
	for _, d := range s.Disks() {
		sample := d.Sample(nil, now)
		past := t[sample.ID]
		if len(past) > 0 {
			last := past[len(past)-1]
			if d.Stuck {
				samples = append(samples, last) // which keeps its past
				continue
			}
			if freed := last.Unindexed.Minus(sample.Unindexed); (amount{freed.Bytes, freed.Inodes}).exceeds(amount{}, stepOf(d.Filesystem)) {
				t = t.Lowered(sample.ID, sample.Unindexed)
			}
		}
		if s.knowsOwners(d, past, now) && t.Due(sample.ID, now, true) {
			sample = d.Sample(holders(), now)
		}
		samples = append(samples, sample)
	}
	return t.With(samples)
}

// knowsOwners says whether a sample of a disk gets owners. The first waits a while for all of them to be measured, since a
// missing one would seem to have grown from nothing.
func (s *State) knowsOwners(d Disk, past []history.Sample, now time.Time) bool {
	waited := slices.ContainsFunc(past, func(p history.Sample) bool { return p.Step == 0 && now.Sub(p.At) >= passSlow })
	return !s.MeasuredAt.IsZero() && s.Listed && (waited || d.Unmeasured == 0 && !slices.Contains(s.Restoring, fsOf(d.Filesystem)))
}

// addGrowth says of each holder how much it has grown lately.
func (s *State) addGrowth(holders []Holder) {
	for _, d := range s.Disks() {
		now, device := d.Sample(nil, s.publishedAt), d.Device.String()
		for i, h := range holders {
			if h.Device == device {
				holders[i].Grew = s.History.Growth(now, h.part(), history.Recent)
			}
		}
	}
}
