package node

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/lib/wait"
)

// When a disk near its line has lost space without an owner, all that may have changed there is measured at once: an
// eviction waits for the answer. The first hurryBurst rounds may be publishGap apart, further ones are hurryEvery apart.
const hurryBurst, hurryEvery = 8, 3 * time.Second

// hurry knows which disks need such a round.
type hurry struct {
	// wanted asks for a round; survey ends the pause between two surveys.
	wanted, survey chan struct{}

	mu sync.Mutex
	// least has, for each disk near its line, the least unattributed usage since a round was asked for; guarded by mu.
	least map[index.FS]amount
	due   map[index.FS]bool // guarded by mu
}

func newHurry() *hurry {
	return &hurry{wanted: make(chan struct{}, 1), survey: make(chan struct{}, 1), least: map[index.FS]amount{}, due: map[index.FS]bool{}}
}

// check compares a filesystem's present figures with a state. It does not block.
func (h *hurry) check(s *State, f fsstats.Filesystem) {
	fs, near, now := fsOf(f), s.nearLine(f), usedBeyond(f, s.Accounts[f.Device].owned())
	h.mu.Lock()
	defer h.mu.Unlock()
	switch least, was := h.least[fs]; {
	case !near:
		delete(h.least, fs)
	case !was || now.exceeds(least, stepOf(f)):
		h.least[fs], h.due[fs] = now, true
		wait.Wake(h.wanted)
	default:
		h.least[fs] = least.atMost(now)
	}
}

// anyNearLine says whether some disk was near its line at its last check.
func (h *hurry) anyNearLine() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.least) > 0
}

func (h *hurry) take() map[index.FS]bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	defer clear(h.due)
	return maps.Clone(h.due)
}

// nearLine says whether pods are evicted for a filesystem, and it is less than a margin above its line.
func (s *State) nearLine(f fsstats.Filesystem) bool {
	stats := Filesystem(f)
	seen := (&engine.Summary{NodeFS: stats, ImageFS: stats, ContainerFS: stats}).Observe()
	for signal, id := range s.DiskIDs() {
		if id == f.ID() && s.lacks(signal, seen) > 0 {
			return true
		}
	}
	return false
}

// hurryRounds starts the rounds until ctx ends.
func (o *Observer) hurryRounds(ctx context.Context) {
	for next := time.Now().Add(-hurryBurst * hurryEvery); wait.On(ctx, o.meter.hurry.wanted); {
		for fs := range o.meter.hurry.take() {
			o.meter.index.Hurry(fs)
		}
		o.meter.reported.hurried.Store(true)
		wait.Wake(o.meter.hurry.survey) // the owner may be new
		o.activity.note()
		o.Wanted()
		next = time.Now().Add(max(time.Until(next), -hurryBurst*hurryEvery) + hurryEvery)
		wait.For(ctx, max(time.Until(next), publishGap), nil)
	}
}
