package du

import (
	"context"
	"net/http"
	"time"

	"github.com/cleave-cri/cleave/fsstats/walk"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/lib/wait"
)

// stopWithin is how long a running cleave may take to end a search, and to answer with what it has.
const stopWithin = 3 * hangGrace

// ProgressRequest asks about the search that is under way.
type ProgressRequest struct {
	// Stop ends it, so that its own request is answered with what it has.
	Stop bool `json:"stop,omitempty"`
}

// Progress is what a search has counted.
type Progress struct {
	Inodes int64 `json:"inodes"`
}

type running struct {
	counted *walk.Progress
	stop    func()
}

// Progress answers a [ProgressRequest], for the control socket.
func (s *Searcher) Progress(_ context.Context, r ProgressRequest) (any, error) {
	last := s.last.Load()
	if last == nil {
		return Progress{}, nil
	}
	if r.Stop {
		last.stop()
	}
	return Progress{last.counted.Inodes.Load()}, nil
}

// follow keeps counted current, unless that is nil, while a peer searches. When ctx ends it has the peer stop, and the
// context for the search's request ends a moment later: at once with a peer that can't stop.
func follow(ctx context.Context, peer api.Peer, counted *walk.Progress) (_ context.Context, end func()) {
	asking, giveUp := context.WithCancel(context.WithoutCancel(ctx))
	ask := func(ctx context.Context, r ProgressRequest) (p Progress, _ error) {
		err := peer.Ask(ctx, "ask how far the search is", http.MethodPost, api.DuProgressPath, r, &p)
		return p, err
	}
	go func() { // ends with end
		defer giveUp()
		for wait.For(ctx, time.Second, asking.Done()) && asking.Err() == nil {
			if p, err := ask(ctx, ProgressRequest{}); err == nil && counted != nil {
				counted.Inodes.Store(p.Inodes)
			}
		}
		stopping, cancel := context.WithTimeout(asking, stopWithin)
		defer cancel()
		if asking.Err() != nil {
			return
		}
		if _, err := ask(stopping, ProgressRequest{Stop: true}); err == nil {
			<-stopping.Done()
		}
	}()
	return asking, giveUp
}
