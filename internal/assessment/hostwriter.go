package assessment

import (
	"cmp"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
)

const (
	// hostWriterAhead is how long before a forecast shortage a writer is named. Without a forecast it is
	// named when hostWriterReach times its growth of the last minutes would take the remaining room.
	hostWriterAhead, hostWriterReach = 6 * time.Hour, 4
	// A writer has stopped if it has not grown for fastPause, or for slowPause if it is named for its growth
	// over hours.
	fastPause, slowPause = 2 * time.Minute, 15 * time.Minute
	// listedWithin is the time in which a new container's pod becomes known.
	listedWithin = 10 * time.Second
	// fairShare says that a writer has to explain a quarter of what a filesystem has lost.
	fairShare = 4
)

// findHostWriter names the disk's filler if that is a process of the host.
func (a assessor) findHostWriter() {
	if h := a.filler(); h.Writer == Service || h.Writer == Container && a.history.Had(a.fs.Sample, h.Part, listedWithin) != nil {
		a.HostWriter = h.ID
	}
}

// filler is the holder that takes the last room. It is zero if there is room enough, or if no holder that still writes
// explains a fair share.
func (a assessor) filler() Holder {
	var largest Holder
	var all int64
	for _, h := range a.fs.Holders {
		if all += max(0, h.Grew.Of(a.Inodes)); h.Of(a.Inodes) > largest.Of(a.Inodes) {
			largest = h
		}
	}
	first := cmp.Or(a.leaders(func(h Holder) *history.Growth { return h.Grew })...)
	fastest := a.fs.Holder(first.Owner)
	threatens := first.Grown > 0 && a.Available <= a.Line+hostWriterReach*clamp.Uint64(first.Grown) && a.stillWrites(fastest, fastPause)
	if threatens && first.Grown >= all/fairShare {
		return fastest
	}
	if f := a.Forecast; f != nil && f.InSeconds < hostWriterAhead.Seconds() && f.GrowerPerHour > f.PerHour/fairShare && a.stillWrites(a.fs.Holder(f.GrowerID), slowPause) {
		return a.fs.Holder(f.GrowerID)
	}
	// There is no forecast once it is short, and a slow writer may have taken days for that.
	if used := a.Capacity - min(a.Available, a.Capacity); !threatens && a.Short() && clamp.Uint64(largest.Of(a.Inodes)) >= used/fairShare && a.stillWrites(largest, slowPause) {
		return largest
	}
	return Holder{}
}

// stillWrites says that a holder has grown at some point within a time, or may have.
func (a assessor) stillWrites(h Holder, within time.Duration) bool {
	had, full := a.history.Had(a.fs.Sample, h.Part, within), a.Available <= a.Capacity/200 // nothing can grow there
	return had == nil || full || !slices.IsSortedFunc(append(had, h.Amount), func(x, y history.Amount) int { return cmp.Compare(y.Of(a.Inodes), x.Of(a.Inodes)) })
}
