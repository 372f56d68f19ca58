package node

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node/owners"
	"github.com/cleave-cri/cleave/internal/node/tasks"
	"github.com/cleave-cri/cleave/snapshot"
)

// survey finds the owners of bytes, again and again until ctx ends.
func (o *Observer) survey(ctx context.Context) {
	percent := time.Duration(max(o.pace.MaxCorePercent, 1))
	for {
		began, asked := time.Now(), false
		cost := index.CostOf(func() { asked = o.pass(ctx) })
		// Rest long enough that surveys take no more than their share of a core. Time spent waiting may
		// be the runtime's work, but counts only up to a limit: a busy node must not hide new pods.
		limit := max(cost*100/percent, o.pace.Period/2)
		rest, period := max(min(time.Since(began)*100/percent, limit), passGapMin), o.pace.Period
		if !o.surveyor.confirmed || !asked { // until the runtime has answered, everything waits for it
			rest, period = passGapMin, 0
		}
		if next := time.Now().Add(rest); !o.awaitSurvey(ctx, max(period, rest), period > 0) || !wait.For(ctx, time.Until(next), o.meter.hurry.survey) {
			return
		}
		select {
		case <-o.wanted: // the next pass serves it
		default:
		}
		select {
		case <-o.meter.hurry.survey:
		default:
		}
	}
}

// survey is the result of one pass: the owners and where their bytes are, not how
// many. It is immutable once published.
type survey struct {
	// began and ended are zero before the first pass; kubelet is the one that was known when it began.
	began, ended time.Time
	kubelet      *kubelet.Settings
	// readAt is when the store was read, zero before that.
	readAt time.Time
	// support says how much of it the runtime shows.
	support snapshot.Support
	// named is the runtime's own word for the place of images, empty if it gave none; guessed says that the place is not confirmed.
	named string
	// namesLayers is [State.NamesLayers].
	namesLayers bool
	guessed     bool
	// paths are the roles' paths, layout is where they were.
	paths  map[fsstats.Role]string
	layout fsstats.Layout
	layers []surveyed
	// pool is where images and containers are if that is a thin pool, else nil.
	pool *fsstats.Filesystem
	// caches are the folders with the files of layers that were read, by snapshotter.
	caches map[string]string
	// devices are the filesystems of the paths that the runtime names.
	devices map[string]string
	folders owners.Folders
	host    Host
	// lostRuntime says that the runtime answered the first question of the pass, but was gone when its pods were asked for.
	lostRuntime bool
	// asked says that the runtime has listed its pods.
	asked     bool
	workloads Workloads
	problems  []error
	lookups   *lookups
}

// surveyed is a layer in a survey.
type surveyed struct {
	layerState
	reported bool
	// split says that it belongs to the split snapshotter.
	split bool
	key   index.Key
}

// pass surveys once and publishes a new node state. It returns false if the runtime did not answer, or went away meanwhile.
func (o *Observer) pass(ctx context.Context) (asked bool) {
	began, settings := time.Now(), o.kubernetes.Settings()
	slow := time.AfterFunc(passSlow, func() { o.tellSlow(began) })
	s, err := o.lookSafely(ctx, began)
	slow.Stop()
	if ctx.Err() != nil {
		return false
	}
	asked = !errors.Is(err, errNoRuntime)
	if s == nil {
		// Keep the previous owners; figures carry their age.
		old := *o.surveyed.Load()
		old.problems = []error{err}
		s = &old
	} else {
		s.began, s.ended, s.lookups = began, time.Now(), s.lookUp()
		asked = !s.lostRuntime
	}
	s.kubelet = settings
	old := o.surveyed.Swap(s)
	if !s.host.sameDisks(old.host) {
		o.meter.index.Moved()
	}
	if len(s.folders.Pods) != len(old.folders.Pods) || !slices.EqualFunc(s.layers, old.layers, func(a, b surveyed) bool { return a.key == b.key }) {
		o.activity.noteOwners()
	}
	o.setOwners()
	wait.Wake(o.meter.reported.kicks)
	o.disks.refresh(ctx)
	o.publish()
	return asked
}

// setOwners passes the owners to the index.
func (o *Observer) setOwners() {
	o.meter.ownersMu.Lock()
	defer o.meter.ownersMu.Unlock()
	s := o.surveyed.Load()
	if s.readAt.IsZero() {
		return // the index would forget its figures from before a restart
	}
	list := owners.List(s.known(o.meter.open.held()))
	if err := o.meter.index.SetOwners(list); err != nil {
		o.log.Debug("some owners are left out", zap.Error(err))
	}
	v := o.meter.index.View()
	o.meter.files.forget(func(k index.Key) bool { return figureIn(v, k).Name != "" })
}

// known converts a survey's owners for package owners.
func (s *survey) known(open []owners.OpenFile) owners.Known {
	k := owners.Known{Folders: s.folders, Open: open, ContentRoot: pathOf(s.layout, fsstats.Content), Snapshots: make([]owners.Snapshot, 0, len(s.layers))}
	for _, l := range s.layers {
		if l.layer.Class == snapshot.View {
			continue // it has no bytes of its own
		}
		k.Snapshots = append(k.Snapshots, l.snapshot(l.reported))
	}
	k.ImageVolumes = make(map[string]string, len(s.host.imageVolumes))
	for container := range s.host.imageVolumes {
		if files := s.folders.Runtime.Files; files != "" {
			k.ImageVolumes[container] = filepath.Join(files, "containers", container, "volumes")
		}
	}
	for _, v := range s.host.volumes {
		if !v.whole {
			k.Volumes = append(k.Volumes, v.path)
		}
	}
	for name, folder := range s.caches {
		k.Snapshots = append(k.Snapshots, owners.Snapshot{Kind: owners.Image, ID: "cache of " + name, Folder: folder})
	}
	for _, role := range []fsstats.Role{fsstats.ImageFS, fsstats.ContainerFS} {
		if path := pathOf(s.layout, role); path != "" {
			k.Foreign = append(k.Foreign, path)
		}
	}
	return k
}

// tellSlow publishes what a pass is waiting for while it is still running.
func (o *Observer) tellSlow(began time.Time) {
	old := o.surveyed.Load() // first of all: a survey that ends later is newer than this one
	what := "something"
	if doing := o.surveyor.doing.Load(); doing != nil {
		what = *doing
	}
	problem := fmt.Errorf("the survey of pods and layers that began %s still waits for %s: there are very many, or the filesystem does not answer",
		began.UTC().Format("2006-01-02 15:04:05Z"), what)
	o.log.Warn("survey takes long, keeping the last good figures", zap.Error(problem))
	told := *old
	told.problems = append(slices.Clone(old.problems), problem)
	if o.surveyed.CompareAndSwap(old, &told) { // not if the pass has just ended
		wait.Wake(o.news)
	}
}

// lookSafely turns a panic into an error: the observer must not take the proxy down.
func (o *Observer) lookSafely(ctx context.Context, now time.Time) (s *survey, err error) {
	defer func() {
		if r := recover(); r != nil {
			s, err = nil, fmt.Errorf("the survey of pods and layers failed, report this as a bug of cleave: %v", r)
		}
	}()
	return o.surveyor.look(ctx, o.surveyed.Load(), now)
}

// walkedLayers are containers' writable layers that are walked, by container.
func (s *survey) walkedLayers() map[string]tasks.Layer {
	out := map[string]tasks.Layer{}
	for _, l := range s.layers {
		if l.layer.Class == snapshot.Container && !l.reported {
			out[l.layer.ContainerID] = tasks.Layer{Folder: l.folders.Upper, Created: l.layer.CreatedAt}
		}
	}
	return out
}

// keepPlaces takes the places of roles that do not answer from the last survey, so
// that owners of bytes there are not forgotten.
func (s *survey) keepPlaces(last *survey) {
	for _, role := range fsstats.Roles() {
		if _, ok := s.layout.Get(role); ok || s.paths[role] == "" || last.paths[role] != s.paths[role] {
			continue
		}
		if place, ok := last.layout.Get(role); ok {
			s.layout.Places = append(s.layout.Places, place)
		}
	}
}

// writable are the writable layers of containers and sandboxes.
func (s *survey) writable(v *index.View) (out []Layer) {
	for _, l := range s.layers {
		if !ofContainer(l.layer) {
			continue
		}
		layer := Layer{ID: l.layer.ContainerID, Sandbox: l.layer.Class == snapshot.Sandbox, Snapshotter: l.layer.Snapshotter, Folder: l.folders.Upper}
		if part := figureIn(v, l.key); part.Figure != nil {
			layer.Filesystem, layer.Bytes = string(part.FS), &part.Figure.Bytes
		}
		out = append(out, layer)
	}
	return out
}
