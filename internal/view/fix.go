package view

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/assessment/fix"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/node"
)

// Surveyed returns a newer status that has [Status.Prunable], if the verdict needs that and the peer can tell.
func (s Status) Surveyed(ctx context.Context, peer api.Peer) Status {
	if s.Runtime.Error != "" { // it may hang
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Second)
		defer cancel()
	}
	var found *fix.Prunable
	if len(s.Described()) == 0 || s.partial() || peer.Ask(ctx, "ask what can be deleted", http.MethodGet, api.SurveyPath, nil, &found) != nil {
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

// WithFixFor is [Status.WithFix] for a peer's status: its prunes have the flags of a [FlaggedPeer].
func (s Status) WithFixFor(peer api.Peer) Status {
	if p, ok := peer.(FlaggedPeer); ok {
		s.pruneFlags = p.Flags
		if s.Prunable != nil && slices.ContainsFunc(p.Keep, func(pattern string) bool { return !slices.Contains(s.Prunable.Keep, pattern) }) {
			s.Prunable = nil // the peer may have counted images that this prune keeps
		}
	}
	return s.WithFix()
}

// WithFix fills in [Status.Fix].
func (s Status) WithFix() Status {
	if s.Fix = nil; s.partial() {
		return s
	}
	n := fix.Node{
		Prunable: s.Prunable, PruneFlags: s.pruneFlags, Pods: s.PodSpecs, Unmounted: s.Unmounted,
		NoRuntime: s.noRuntime(), RuntimeDown: s.Runtime.Error != "", StoreHidden: s.RuntimeLacks != "",
	}
	for _, r := range s.Described() {
		f := s.Filesystem(r.Device)
		n.Targets = append(n.Targets, fix.Target{
			Disk: r.Disk, Name: termtext.Name(f.Label()), HasImages: slices.Contains(f.Roles, fsstats.ImageFS), ReserveBytes: f.UsedReserveBytes(),
			Holders: r.Rank(s.Owners()), Missing: s.missing(r, f),
			Others: slices.Concat(s.growSteps(r), s.unseenSteps(r), s.dockerSteps()), Lasting: s.lastingSteps(r),
			Question: func(d fix.Disk, h node.Holder) fix.Step { return s.question(r, d, s.visible(r, h)) },
		})
	}
	s.Fix = slices.Concat(n.Steps(), fix.ForFailures(s.FailingPods, s.usedUp()), s.volumeSteps(), n.Lasting())
	return s
}

// missing is [fix.Target.Missing].
func (s Status) missing(d Disk, f FilesystemStatus) string {
	switch {
	case f.Stuck:
		return "the disk does not answer"
	case d.Assumed:
		return "the kubelet's thresholds were not read"
	case f.Unmeasured > 0:
		return "not all usage is measured yet"
	case f.Balance == nil:
		return "the device was not checked for spare room yet"
	case s.Unchecked:
		return "the mounts of claims were not checked"
	}
	return ""
}

// addFix adds the last lines of the verdict.
func (s Status) addFix(out *Lines) {
	label := "FIX"
	for _, step := range s.Fix {
		line := gateway.Line{Label: label, Text: "# " + shortIDs(step.Text)}
		if step.Command != "" {
			line.Commands = []string{step.Command}
		}
		*out, label = append(*out, line), ""
	}
}
