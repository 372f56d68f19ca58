package checks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/doctor"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/api/ask"
	"github.com/cleave-cri/cleave/internal/garbage/plan"
	"github.com/cleave-cri/cleave/internal/garbage/reclaimer"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/reclaim/hostfiles"
)

const (
	// shownSuggestions is how many entries for reclaim.hostFiles are suggested.
	shownSuggestions = 5
	// hostFilesWait bounds the search for them, and the question to the running cleave.
	hostFilesWait = 4 * time.Second
)

// checkHostFiles says which entries of reclaim.hostFiles have no effect, and suggests further ones.
func checkHostFiles(ctx context.Context, cfg config.Config, locate locateFunc) doctor.Result {
	socket := cfg.Control.Endpoint.Path()
	layout, _, err := layoutNow(ctx, socket, locate)
	var mounts fsstats.MountTable
	if err == nil {
		mounts, err = fsstats.OwnMounts()
	}
	if err != nil {
		return doctor.Passed("not checked, because the disks are unknown") // the check of the layout says why
	}
	scope := reclaimer.ConfiguredScope(cfg, mounts)
	searching, cancel := context.WithTimeout(ctx, hostFilesWait)
	defer cancel()
	var suggestions []hostfiles.Suggestion
	reclaimed := map[fsstats.Device]bool{}
	for _, role := range []fsstats.Role{fsstats.NodeFS, fsstats.ImageFS, fsstats.ContainerFS} {
		if place, ok := layout.Get(role); ok && !reclaimed[place.Filesystem.Device] {
			scope.Device, reclaimed[place.Filesystem.Device] = place.Filesystem.Device, true
			suggestions = append(suggestions, scope.Suggest(searching, "/var")...)
		}
	}
	var skipped []plan.Skipped
	for _, p := range scope.Patterns {
		if !reclaimed[mounts.Of(p.Folder).Device] {
			skipped = append(skipped, plan.Skipped{Pattern: p.Path, Reason: "its disk has neither the kubelet's folder nor images nor writable layers", Remedy: "remove the entry: nothing is deleted for that disk"})
		}
	}
	if len(scope.Patterns) > 0 {
		more, err := skippedByCleave(ctx, socket)
		if err != nil {
			return doctor.Warned("it is unknown whether cleave may delete them: "+err.Error(), "start or reload cleave, and try again")
		}
		skipped = append(skipped, more...)
	}
	return judgeHostFiles(len(scope.Patterns), skipped, suggestions)
}

// skippedByCleave asks the running cleave, which alone knows what its unit allows.
func skippedByCleave(ctx context.Context, socket string) (out []plan.Skipped, _ error) {
	ctx, cancel := context.WithTimeout(ctx, hostFilesWait)
	defer cancel()
	planned, err := ask.FetchPlan(ctx, api.Socket(socket))
	for _, p := range planned {
		if !slices.ContainsFunc(p.Steps, func(s record.Step) bool { return s.Kind == engine.HostFiles }) {
			return nil, errors.New(cmp.Or(p.Problem, "the running cleave has no reclaim.hostFiles"))
		}
		out = append(out, p.Skipped...)
	}
	return out, err
}

func judgeHostFiles(configured int, skipped []plan.Skipped, suggestions []hostfiles.Suggestion) doctor.Result {
	var entries, reasons, remedies []string
	for _, s := range suggestions[:min(len(suggestions), shownSuggestions)] {
		entries = append(entries, fmt.Sprintf("%s with {pattern: %q, minAge: %.0fh}", termtext.Bytes(clamp.Uint64(s.Bytes)), s.Path, s.MinAge.Hours()))
	}
	suggested := ""
	if len(entries) > 0 {
		suggested = "; reclaim.hostFiles could free " + strings.Join(entries, ", ")
	}
	for _, s := range skipped {
		if !slices.Contains(reasons, s.Text()) {
			reasons = append(reasons, s.Text())
		}
		if !slices.Contains(remedies, s.Remedy) {
			remedies = append(remedies, s.Remedy)
		}
	}
	switch {
	case len(skipped) > 0:
		return doctor.Warned(strings.Join(reasons, "; ")+suggested, strings.Join(remedies, "; "))
	case configured > 0:
		return doctor.Passed("cleave may delete the old files of %s%s", termtext.Count(configured, "pattern"), suggested)
	}
	return doctor.Passed("none is ever deleted%s", suggested)
}
