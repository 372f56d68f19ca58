package plan

import (
	"context"
	"errors"
	"strings"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/evict"
	"github.com/cleave-cri/cleave/internal/garbage/reclaimer"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// Planner plans for a real node.
type Planner struct {
	node      node.Source
	store     *snapshot.Cache
	reclaimer *reclaim.Reclaimer
}

// NewPlanner returns the planner for a reclaimer, with the store that this one reads.
func NewPlanner(n node.Source, store *snapshot.Cache, r *reclaim.Reclaimer) Planner {
	return Planner{node: n, store: store, reclaimer: r}
}

// Plan says for each signal of bytes what would be reclaimed if it were short. paused and hypothetical are as in [Planned].
func (r Planner) Plan(ctx context.Context, s evict.Status, paused string, hypothetical bool) (Plan, error) {
	detected := r.node.State().Detected()
	if detected == nil {
		return nil, errors.New("the filesystem layout is unknown")
	}
	s.Settings.HostFiles, s.Settings.Orphans = r.reclaimer.HostFiles != nil, s.Settings.Orphans || hypothetical
	out := Of(s, *detected, func(t control.Target) (record.Step, []Skipped, error) {
		if t.Kind == engine.HostFiles {
			return r.listHostFiles(ctx, t.Signal)
		}
		step, err := r.reclaimer.Preview(ctx, t)
		return step, nil, err
	})
	for i, p := range out {
		out[i].Names, out[i].Paused, out[i].Hypothetical = r.NamesIn(ctx, p.Steps), paused, hypothetical
	}
	return out, nil
}

// NamesIn are the names of the images, containers and sandboxes in a plan, by ID.
func (r Planner) NamesIn(ctx context.Context, steps []record.Step) map[string]string {
	names := map[string]string{}
	w := r.node.State().Workloads
	for _, s := range w.Sandboxes {
		names[s.ID], names[s.UID] = "sandbox of "+s.Namespace+"/"+s.Name, s.Namespace+"/"+s.Name
		for _, c := range w.Containers {
			if c.SandboxID == s.ID {
				names[c.ID] = "container " + c.Name + " of " + s.Namespace + "/" + s.Name
			}
		}
	}
	picture, err := r.store.Picture(ctx, reclaim.PictureMaxAge, nil)
	out := map[string]string{}
	for _, s := range steps {
		for _, i := range s.Items {
			if name := names[i.ID]; name != "" {
				out[i.ID] = name
			}
			if uid, container, _ := strings.Cut(i.ID, "/containers/"); s.Kind == engine.OldMessages && names[uid] != "" {
				out[i.ID] = "container " + container + " of " + names[uid]
			}
		}
		if s.Images == nil || err != nil {
			continue // then they keep their IDs
		}
		for id := range s.Images.Known {
			if image, ok := picture.Image(inventory.Key{Namespace: r.reclaimer.Namespace, ID: id}); ok && len(image.Names) > 0 {
				out[id] = image.Names[0]
			}
		}
	}
	return out
}

// listHostFiles lists the files of the host that may be deleted for a signal.
func (r Planner) listHostFiles(ctx context.Context, signal engine.Signal) (_ record.Step, skipped []Skipped, _ error) {
	step, problems, err := r.reclaimer.HostFiles.List(ctx, signal)
	for _, pattern := range r.reclaimer.HostFiles.Patterns {
		if err := problems[pattern.Path]; err != nil {
			skipped = append(skipped, Skipped{Pattern: pattern.Path, Reason: err.Error(), Remedy: reclaimer.HostFilesRemedy(pattern.Folder, err)})
		}
	}
	return step, skipped, err
}
