package checks

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"google.golang.org/grpc"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/doctor"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/api/ask"
	"github.com/cleave-cri/cleave/internal/crio"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/snapshot"
)

// locateFunc finds the filesystems of the node's roles.
type locateFunc func(context.Context) (fsstats.Layout, error)

// locator returns a function that surveys the node at its first call. The survey ends with ctx.
func locator(ctx context.Context, found node.Found, conn *grpc.ClientConn) locateFunc {
	start := sync.OnceValues(func() (*node.Once, error) {
		return node.StartOnce(ctx, found, conn, snapshot.NewReader(conn), crio.KubeletSockets(found.Config), false)
	})
	return func(ctx context.Context) (fsstats.Layout, error) {
		once, err := start()
		if err != nil {
			return fsstats.Layout{}, err
		}
		return once.Locate(ctx)
	}
}

// checkLayout judges which of the node's roles share a filesystem.
func checkLayout(ctx context.Context, mode config.Mode, control string, locate locateFunc) doctor.Result {
	layout, problem, err := layoutNow(ctx, control, locate)
	switch {
	case errors.Is(err, node.ErrImagesUnknown):
		return doctor.Warned("layout unknown: "+err.Error(), "start the runtime, or set filesystems.imagefs in the configuration")
	case errors.Is(err, errPaths):
		return doctor.Failed(err.Error(), "correct the paths under filesystems in the configuration")
	case err != nil:
		return doctor.Failed(err.Error(), "look at the log of `cleave serve`")
	}
	if reason := crio.ThreeDisks(layout); reason != "" && mode == config.ModeCRIO {
		return doctor.Failed("mode crio can't work here: "+reason, crio.ThreeDisksRemedy)
	}
	return judgeLayout(layout, problem)
}

// errPaths says that the configured paths can't be examined.
var errPaths = errors.New("check the configured paths")

// layoutNow asks the running cleave for the layout; if none runs, it looks itself.
func layoutNow(ctx context.Context, socket string, locate locateFunc) (layout fsstats.Layout, problem string, err error) {
	status, err := ask.FetchStatus(ctx, api.Socket(socket))
	if err == nil {
		return fsstats.Layout{Places: status.Roles}, status.Problem, nil
	}
	if !errors.Is(err, api.ErrNoCleave) {
		return fsstats.Layout{}, "", err
	}
	layout, err = locate(ctx)
	if err != nil && !errors.Is(err, node.ErrImagesUnknown) {
		err = fmt.Errorf("%w: %w", errPaths, err)
	}
	return layout, "", err
}

func judgeSnapshotter(s *view.SnapshotterStatus) doctor.Result {
	if len(s.Problems) == 0 {
		return doctor.Passed("roots and containerd verified")
	}
	return doctor.Failed(strings.Join(s.Problems, "; "), "`cleave snapshotter status` says more")
}

// judgeAway is the result for a layout with a missing root.
func judgeAway(away view.RootAway) doctor.Result {
	return doctor.Failed(fmt.Sprintf("layout unknown, a root of the split snapshotter is unavailable: %s: %s", away.Path, away.Reason), away.Remedy)
}

func judgeLayout(layout fsstats.Layout, problem string) doctor.Result {
	kind := layout.Kind()
	var places, notes []string
	for _, p := range layout.Places {
		places = append(places, fmt.Sprintf("%s on %s", p.Role, p.Filesystem.Device))
		if p.Note != "" {
			notes = append(notes, fmt.Sprintf("%s: %s", p.Role, p.Note))
		}
	}
	var remedies []string
	if len(notes) > 0 {
		remedies = append(remedies, "correct the paths under filesystems in the configuration, or make the missing folders")
	}
	if problem != "" {
		notes = append(notes, problem)
		remedies = append(remedies, "cleave measures again by itself; if the problem stays, see `journalctl -u cleave`")
	}
	switch {
	case kind == fsstats.LayoutUnknown:
		return doctor.Failed("the filesystem of a role is unknown", "correct the paths under filesystems in the configuration")
	case len(notes) > 0:
		return doctor.Warned(fmt.Sprintf("%s (%s); %s", kind, strings.Join(places, ", "), strings.Join(notes, "; ")),
			strings.Join(remedies, "; "))
	default:
		return doctor.Passed("%s (%s)", kind, strings.Join(places, ", "))
	}
}
