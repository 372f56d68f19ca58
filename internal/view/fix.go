package view

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/clamp"
	"github.com/cleave-cri/cleave/internal/fix"
	"github.com/cleave-cri/cleave/internal/page"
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
	all := slices.DeleteFunc(s.Described(), func(r Short) bool { // DiskPressure outlasts a shortage, and ends by itself
		d := s.fixDisk(r)
		return !d.Short && d.Available > d.Enough
	})
	for _, r := range all {
		d := s.fixDisk(r)
		if slices.ContainsFunc(all, func(other Short) bool { return other.Device != r.Device }) {
			d.Name = page.Name(s.Filesystem(r.Device).source())
		}
		for _, step := range d.Rank(s.candidates(r, d)) {
			// A disk may lack both space and inodes.
			if !slices.ContainsFunc(s.Fix, func(other fix.Step) bool { return other.Device == step.Device && other.Command == step.Command }) {
				s.Fix = append(s.Fix, step)
			}
		}
	}
	s.Fix = append(s.Fix, s.volumeSteps()...)
	// Without a whole survey, a prune may free more than is known here.
	switch p := s.Prunable; {
	case len(all) == 0 || s.noRuntime():
	case p == nil || len(p.Problems) > 0 && len(p.Prunes) == 0 && s.RuntimeLacks == "":
		s.Fix = slices.Insert(s.Fix, 0, fix.Step{Device: all[0].Device, Command: fix.PruneCommand(s.pruneFlags), Text: "shows what can be deleted, and asks", Risk: fix.Ask})
	case len(p.Problems) > 0 && s.RuntimeLacks != "":
		if at := slices.IndexFunc(all, func(r Short) bool { return slices.Contains(s.Filesystem(r.Device).Roles, fsstats.ImageFS) }); at >= 0 {
			s.Fix = slices.Insert(s.Fix, 0, fix.Step{
				Device: all[at].Device, Command: "cleave images", Risk: fix.Ask,
				Text: "shows which images have no container; delete those with `crictl rmi`. With this runtime cleave can't tell whether they can be pulled again",
			})
		}
	}
	return s
}

// candidates are all that could be done for a disk; [fix.Disk.Rank] picks from them.
func (s Status) candidates(r Short, d fix.Disk) []fix.Step {
	return slices.Concat(
		s.Prunable.Steps(d, s.pruneFlags),
		s.growSteps(r),
		s.unseenSteps(r),
		s.holderSteps(r, d),
	)
}

// fixDisk has room enough 2 % above its threshold, or if it is not short, once it is no longer nearly full.
func (s Status) fixDisk(r Short) fix.Disk {
	d := fix.Disk{Device: r.Device, Inodes: r.Inodes, Available: int64(r.Available), Capacity: int64(r.Capacity), Short: s.IsShort(s.Filesystem(r.Device))}
	if d.Enough = int64(nearlyFull * float64(r.Capacity)); d.Short {
		d.ReserveBytes = int64(r.Pick(clamp.Uint64(s.Filesystem(r.Device).UsedReserveBytes()), 0))
		d.Enough = int64(r.least()+r.Capacity/50) + d.ReserveBytes
	}
	return d
}

// addFix adds the last lines of the verdict.
func (s Status) addFix(out *Lines) {
	var lines []string
	for _, step := range s.Fix {
		lines = append(lines, step.String())
	}
	out.add("FIX", lines...)
}
