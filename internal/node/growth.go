package node

import (
	"maps"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/internal/clamp"
)

// growthOver is the longest time over which growth is reported; the shortest is half of it.
const growthOver = 10 * time.Minute

// growth has two earlier samples of what each holder had. It is immutable.
type growth struct {
	older, newer holderSample
	// began is when the first sample was due.
	began time.Time
}

// holderSample is what the holders had at one time.
type holderSample struct {
	at   time.Time
	held map[HolderID]holderUsage
	// unindexed is the least that each filesystem has had outside of the index's folders since then, by
	// device.
	unindexed map[string]amount
}

type holderUsage struct {
	bytes, inodes uint64
	known         bool
}

// due says whether it is time for a new sample.
func (g growth) due(now time.Time) bool { return now.Sub(g.newer.at) >= growthOver/2 }

// with adds a sample.
func (g growth) with(now time.Time, list []Holder) growth {
	sample := holderSample{at: now, held: make(map[HolderID]holderUsage, len(list)), unindexed: map[string]amount{}}
	for _, h := range list {
		sample.held[h.ID()] = holderUsage{h.Bytes, h.Inodes, !h.AtLeast}
	}
	if g.older, g.newer = g.newer, sample; g.older.at.IsZero() {
		g.older = sample
	}
	return g
}

// sampled adds a sample of a state if one is due. It waits a while for all usage to be measured.
func (g growth) sampled(s *State, now time.Time) growth {
	if s.MeasuredAt.IsZero() || !s.Listed {
		return g
	}
	if !g.due(now) {
		return g.followed(s)
	}
	if g.began.IsZero() {
		g.began = now
	}
	partial := len(s.Restoring) > 0
	for _, a := range s.Accounts {
		partial = partial || a.Unmeasured > 0
	}
	if partial && now.Sub(g.began) < passSlow {
		return g
	}
	g = g.with(now, s.Holders())
	for _, p := range s.Layout.Places {
		g.newer.unindexed[p.Filesystem.Device.String()] = unindexed(p.Filesystem, s.Accounts[p.Filesystem.Device])
	}
	return g
}

// followed lowers the samples' unindexed usage to a state's, and adds the filesystems that are new to them:
// what is on these has not grown from nothing.
func (g growth) followed(s *State) growth {
	for _, p := range s.Layout.Places {
		account, device := s.Accounts[p.Filesystem.Device], p.Filesystem.Device.String()
		now, step := unindexed(p.Filesystem, account), stepOf(p.Filesystem)
		for _, sample := range []*holderSample{&g.older, &g.newer} {
			least, known := sample.unindexed[device]
			if account.Unmeasured > 0 || !known && slices.Contains(s.Restoring, fsOf(p.Filesystem)) || known && !least.exceeds(now, step) {
				continue
			}
			if !known {
				least, sample.held = now, maps.Clone(sample.held)
				for _, h := range s.Holders() {
					if h.Device == device {
						sample.held[h.ID()] = holderUsage{h.Bytes, h.Inodes, !h.AtLeast}
					}
				}
			}
			sample.unindexed = maps.Clone(sample.unindexed)
			sample.unindexed[device] = least.atMost(now)
		}
	}
	return g
}

// limitWriters limits the growth of the host's writers to that of all unindexed usage: a file that is
// found to be a writer's may have been there for long.
func (g growth) limitWriters(holders []Holder, s *State) {
	for _, p := range s.Layout.Places {
		device := p.Filesystem.Device
		then, known := g.older.unindexed[device.String()]
		most := unindexed(p.Filesystem, s.Accounts[device]).minus(then)
		for _, h := range holders {
			if known && h.Device == device.String() && h.Grew != nil && len(h.Parts) > 0 && len(h.Parts[0].Largest) > 0 {
				h.Grew.Bytes, h.Grew.Inodes = min(h.Grew.Bytes, most.bytes), min(h.Grew.Inodes, most.inodes)
			}
		}
	}
}

// of is a holder's growth, nil if it is not known. A holder that was not there has grown from
// nothing.
func (g growth) of(h Holder) *Growth {
	for _, then := range []holderSample{g.older, g.newer} {
		was, there := then.held[h.ID()]
		if !then.at.IsZero() && (was.known || !there) {
			return &Growth{Bytes: clamp.Int64(h.Bytes) - clamp.Int64(was.bytes), Inodes: clamp.Int64(h.Inodes) - clamp.Int64(was.inodes), Since: then.at}
		}
	}
	return nil
}
