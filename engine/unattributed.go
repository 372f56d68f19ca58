package engine

import (
	"cmp"
	"time"
)

// Unattributed is usage of a filesystem that belongs to no known pod or image.
type Unattributed struct {
	// Signal of the filesystem's bytes, or of its inodes: then Bytes is their number.
	Signal Signal
	Bytes  int64
	// Who lists the likely owners, most bytes first.
	Who []Suspect `json:",omitempty"`
}

// Suspect is a user of a filesystem outside all pods, such as a daemon.
type Suspect struct {
	Name  string
	Bytes int64
}

// Hold says how much of a filesystem's growth is unattributed.
type Hold struct {
	// Holds says that the unattributed share of the growth is above Config.HoldShare.
	Holds bool
	// Since is when growth begins to count: about an hour before the pressure.
	Since time.Time
	// GrewBytes is by how much available space fell, NobodysBytes how much of that is unattributed.
	GrewBytes    int64
	NobodysBytes int64 `json:"UnattributedBytes"`
	// Late is set only in records of earlier engines: the latest writes were not attributed yet.
	Late bool `json:",omitempty"`
	// Who lists the users of the filesystem outside all pods.
	Who []Suspect `json:",omitempty"`
}

// OnlyLate says that late attribution is the only reason to hold fire: in a moment it will have
// caught up.
func (h *Hold) OnlyLate() bool { return h != nil && h.Late && !h.Holds }

// unattributedOn is the unattributed usage on the filesystem of a signal. Which of several entries counts does
// not depend on the caller's order.
func unattributedOn(signal Signal, layout Layout, in Input) (u Unattributed, known bool) {
	for _, other := range in.Unattributed {
		if other.Signal.pool(layout) == signal.pool(layout) && (!known || cmp.Or(cmp.Compare(other.Signal.rank(), u.Signal.rank()), cmp.Compare(u.Bytes, other.Bytes)) < 0) {
			u, known = other, true
		}
	}
	return u, known
}

// hold sums up the unattributed growth on the filesystem of a signal; nil without a history.
func (c Config) hold(s State, signal Signal, layout Layout, in Input) *Hold {
	history := s.historyAt(signal, layout, in.Now)
	if history == nil || !c.Options.HoldFire {
		return nil
	}
	u, _ := unattributedOn(signal, layout, in)
	h := &Hold{Since: history[0].At, GrewBytes: history.lost(), NobodysBytes: history.now().Unattributed - history[0].Unattributed, Who: u.Who}
	// If usage as a whole did not grow, pods freed more than others used.
	h.Holds = h.NobodysBytes > 0 && float64(h.NobodysBytes) > cmp.Or(c.HoldShare, 0.5)*max(0, float64(h.GrewBytes))
	return h
}
