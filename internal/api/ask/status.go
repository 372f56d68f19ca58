// Package ask is the commands' side of the control socket: it puts an answer together from the questions that it takes.
// Package view has the answers' types, and prints them.
package ask

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/assessment/fix"
	"github.com/cleave-cri/cleave/internal/assessment/podusage"
	"github.com/cleave-cri/cleave/internal/view"
)

// planLimit bounds the question what would be deleted: the rest of the answer must not wait for it.
const planLimit = 2 * time.Second

// FetchStatus asks for the status.
func FetchStatus(ctx context.Context, peer api.Peer) (status view.Status, err error) {
	err = peer.Ask(ctx, "ask for the status", http.MethodGet, api.StatusPath, nil, &status)
	return status, err
}

// Look asks for the status with its advice and, if a filesystem is short, for what cleave will delete.
func Look(ctx context.Context, peer api.Peer) (view.Status, error) {
	var both sync.WaitGroup
	both.Go(func() { readLastEpisode(ctx, peer) })
	Prepare(ctx, peer)
	both.Wait()
	s, err := FetchStatus(ctx, peer)
	s = Searched(ctx, peer, s, view.SearchRequest{Wait: true})
	if s.Direct == nil { // a command has found both while it measured
		s = withNearLimits(ctx, peer, Surveyed(ctx, peer, s))
	}
	s = WithFixFor(peer, s)
	if err != nil || len(s.Short) == 0 || !s.Reclaims() {
		return s, err
	}
	ctx, cancel := context.WithTimeout(ctx, planLimit)
	defer cancel()
	return s.WithPlan(FetchPlan(ctx, peer)), nil
}

// Prepare is [ReadPressure] and [ReadFailures] side by side, since both may wait for the API server.
func Prepare(ctx context.Context, peer api.Peer) {
	var reading sync.WaitGroup
	reading.Go(func() { ReadFailures(ctx, peer) })
	ReadPressure(ctx, peer)
	reading.Wait()
}

// ReadFailures has them looked for. The next status has them too.
func ReadFailures(ctx context.Context, peer api.Peer) (f view.Failures) {
	_ = peer.Ask(ctx, "ask what fails for lack of space", http.MethodGet, api.FailuresPath, nil, &f) //nolint:errcheck // an older cleave can't, and the status reports other errors
	return f
}

// ReadPressure has the node's condition read for the next status. A status alone asks the API server nothing, since probes
// ask for one all day.
func ReadPressure(ctx context.Context, peer api.Peer) {
	_ = peer.Ask(ctx, "ask for the node's condition", http.MethodGet, api.PressurePath, nil, new(*view.Pressure)) //nolint:errcheck // an older cleave can't, and the status reports other errors
}

// Searched returns the status after a search, if it needs one. An older cleave can't be asked for it.
func Searched(ctx context.Context, peer api.Peer, s view.Status, r view.SearchRequest) view.Status {
	var after view.Status
	if len(s.Searching) == 0 && len(s.Described()) == len(s.Short) || peer.Ask(ctx, "ask for a search", http.MethodPost, api.SearchPath, r, &after) != nil {
		return s
	}
	return after
}

// Surveyed returns a newer status that has [view.Status.Prunable], if the verdict needs that and the peer can tell.
func Surveyed(ctx context.Context, peer api.Peer, s view.Status) view.Status {
	if s.Runtime.Error != "" { // it may hang
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Second)
		defer cancel()
	}
	var found *fix.Prunable
	if len(s.Described()) == 0 || s.Partial() || peer.Ask(ctx, "ask what can be deleted", http.MethodGet, api.SurveyPath, nil, &found) != nil {
		return s
	}
	if newer, err := FetchStatus(ctx, peer); err == nil { // the survey has also made the pods known
		s = newer
	}
	s.Prunable = found
	return s
}

// FlaggedPeer is a peer that was chosen on the command line.
type FlaggedPeer struct {
	api.Peer
	// Flags lead `cleave prune` to the same runtime and configuration. They are quoted for a shell.
	Flags []string
	// Keep is images.keep of that configuration.
	Keep []string
}

// WithFixFor is [view.Status.WithFix] for a peer's status: its prunes have the flags of a [FlaggedPeer].
func WithFixFor(peer api.Peer, s view.Status) view.Status {
	if p, ok := peer.(FlaggedPeer); ok {
		s = s.WithPruneFlags(p.Flags)
		if s.Prunable != nil && slices.ContainsFunc(p.Keep, func(pattern string) bool { return !slices.Contains(s.Prunable.Keep, pattern) }) {
			s.Prunable = nil // the peer may have counted images that this prune keeps
		}
	}
	return s.WithFix()
}

// withNearLimits asks for the pods that are near a limit. An older cleave does not know them.
func withNearLimits(ctx context.Context, peer api.Peer, s view.Status) view.Status {
	var near []podusage.NearLimit
	if len(s.Pods) > 0 && peer.Ask(ctx, "ask for the limits of pods", http.MethodGet, api.NearLimitsPath, nil, &near) == nil {
		s.NearLimits = near
	}
	return s
}

// MeasureBalances has the balances measured.
func MeasureBalances(ctx context.Context, peer api.Peer, r view.BalanceRequest) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	_ = peer.Ask(ctx, "ask for the balances", http.MethodPost, api.BalancePath, r, &struct{}{}) //nolint:errcheck // an older cleave has none, and the status reports other errors
}
