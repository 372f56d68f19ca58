// Package settle delays the answer to the removal of a container until its space is back.
// containerd answers RemoveContainer once its records are updated, and deletes the writable layer
// in a later garbage collection, seconds after on a busy node. A kubelet that has just evicted a
// pod checks the disk meanwhile, finds it as full as before, and evicts another pod, which did not
// cause the shortage (GAP-32).
//
// So while a disk is short each removal triggers a collection in containerd at once, several removals
// together, and the caller gets its answer when that is done, after some seconds at most. Nothing
// is deleted that containerd would not delete itself. At other times collections are left to
// containerd: each one reads its whole database, and lists all snapshots.
package settle

import (
	"context"
	"sync"
	"time"

	"go.uber.org/zap"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/internal/lib/wait"
)

const (
	// Patience is how long an answer is delayed at most.
	Patience = 5 * time.Second
	// collectTimeout bounds one collection.
	collectTimeout = 30 * time.Second
)

// Settler triggers collections. Its methods may be called from several goroutines.
type Settler struct {
	collect func(context.Context) error
	short   func() bool
	log     *zap.Logger
	asked   chan struct{}
	ended   chan struct{}

	mu   sync.Mutex
	next *round // guarded by mu; the collection that has not begun, nil if none is requested
}

// round is one collection; done is closed when it has ended.
type round struct{ done chan struct{} }

// New returns a settler. collect has containerd collect and returns when that is done; short says
// whether a disk that containers write to is short of space or inodes, or nearly so, and does not
// block.
func New(collect func(context.Context) error, short func() bool, log *zap.Logger) *Settler {
	return &Settler{collect: collect, short: short, log: log, asked: make(chan struct{}, 1), ended: make(chan struct{})}
}

// ask requests a collection that has not begun yet.
func (s *Settler) ask() *round {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next == nil {
		s.next = &round{done: make(chan struct{})}
		wait.Wake(s.asked)
	}
	return s.next
}

func (s *Settler) begin() *round {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.next
	s.next = nil
	return r
}

// Run runs requested collections until ctx ends. It is called once.
func (s *Settler) Run(ctx context.Context) {
	defer close(s.ended)
	failing := false
	for wait.On(ctx, s.asked) {
		r := s.begin()
		limited, cancel := context.WithTimeout(ctx, collectTimeout)
		err := s.collect(limited)
		cancel()
		close(r.done)
		if ctx.Err() != nil {
			return
		}
		if failed := err != nil; failed != failing {
			failing = failed
			if failed {
				s.log.Warn("the space of removed containers comes free when containerd gets to it", zap.Error(err))
			} else {
				s.log.Info("the space of removed containers comes free at once again")
			}
		}
	}
}

// settled returns when the space of all removals so far is back, if a disk is short; otherwise at
// once.
func (s *Settler) settled() {
	if !s.short() {
		return
	}
	r := s.ask()
	patience := time.NewTimer(Patience)
	defer patience.Stop()
	select {
	case <-r.done:
	case <-patience.C:
	case <-s.ended:
	}
}

// Hold has the type of the proxy's HoldFunc.
type Hold = func(ctx context.Context, request []byte) (ended func(), err error)

// Holds are the calls that remove containers, by full method name. Their answers are delayed until
// the space is back.
func (s *Settler) Holds() map[string]Hold {
	hold := func(context.Context, []byte) (func(), error) { return s.settled, nil }
	return map[string]Hold{
		runtimeapi.RuntimeService_RemoveContainer_FullMethodName:  hold,
		runtimeapi.RuntimeService_RemovePodSandbox_FullMethodName: hold,
	}
}
