// Package meter makes the values of package podusage from the node state. It reads the specs of pods and the sizes of claims
// from the API server only while a client asks for them.
package meter

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/podusage"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/web"
)

const (
	// followFor is how long pods are watched after a request, so that the next scrape finds their specs.
	followFor = 5 * time.Minute
	// sizeEvery is how often the size of a claim is read, and retryEvery how often while that fails. A node may get the
	// claims of its pods, but not watch them.
	sizeEvery, retryEvery = 10 * time.Minute, time.Minute
	// callGap leaves half of the client's rate limit to evictions.
	callGap = 200 * time.Millisecond
	// patience is how long a person waits for the API server.
	patience = 3 * time.Second
)

// Meter has the usage of a node's pods and claims. Its methods may be called from several goroutines.
type Meter struct {
	node    node.Live
	askedAt atomic.Pointer[time.Time]
	asked   chan struct{}
	sizes   atomic.Pointer[sizes]
}

// sizes are the capacities of claims. They are immutable once published.
type sizes map[node.ClaimID]size

type size struct {
	// bytes is nil while unknown.
	bytes *uint64
	dueAt time.Time
}

// New returns a Meter that knows no sizes until it is run.
func New(n node.Live) *Meter {
	m := &Meter{node: n, asked: make(chan struct{}, 1)}
	m.sizes.Store(&sizes{})
	return m
}

func (m *Meter) ask() {
	m.askedAt.Store(new(time.Now()))
	wait.Wake(m.asked)
}

// Metrics returns what is known now. It does not block.
func (m *Meter) Metrics(s *node.State) web.Workloads {
	m.ask()
	claims, known := s.Claims(), *m.sizes.Load()
	return metrics(podsOf(s, m.node.Pods()), claims, known)
}

// Pods returns the pods with their claims, after a short wait for what the API server has not reported yet.
func (m *Meter) Pods(ctx context.Context) []podusage.Pod {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	m.ask()
	m.node.WantPods(ctx, patience)
	for {
		s, known := m.node.State(), *m.sizes.Load()
		claims := s.Claims()
		if m.node.Client() == nil || !slices.ContainsFunc(claims, known.due) || !wait.For(ctx, callGap, nil) {
			return withClaims(podsOf(s, m.node.Pods()), claims, known)
		}
	}
}

// Run follows the API server after each request, until ctx ends.
func (m *Meter) Run(ctx context.Context) {
	for wait.On(ctx, m.asked) {
		for ctx.Err() == nil && time.Since(*m.askedAt.Load()) < followFor {
			m.node.WantPods(ctx, patience)
			if client := m.node.Client(); client != nil {
				m.readSizes(ctx, m.node.State().Claims(), client.ClaimBytes)
			}
			wait.For(ctx, retryEvery, m.asked)
		}
	}
}

// due says whether a claim's size should be read. The node has no right to one that none of its pods uses.
func (s sizes) due(c node.Claim) bool {
	return len(c.Pods) > 0 && !time.Now().Before(s[c.ClaimID].dueAt)
}

// readSizes reads the sizes that are due, and forgets those of other claims. A size that can't be read again stays.
func (m *Meter) readSizes(ctx context.Context, claims []node.Claim, read func(ctx context.Context, namespace, name string) (uint64, error)) {
	old, now := *m.sizes.Load(), sizes{}
	for _, c := range claims {
		now[c.ClaimID] = old[c.ClaimID]
	}
	m.sizes.Store(new(maps.Clone(now)))
	for _, c := range claims {
		if !now.due(c) {
			continue
		}
		if bytes, err := read(ctx, c.Namespace, c.Name); err == nil {
			now[c.ClaimID] = size{&bytes, time.Now().Add(sizeEvery)}
		} else {
			now[c.ClaimID] = size{old[c.ClaimID].bytes, time.Now().Add(retryEvery)}
		}
		if m.sizes.Store(new(maps.Clone(now))); !wait.For(ctx, callGap, nil) {
			return
		}
	}
}
