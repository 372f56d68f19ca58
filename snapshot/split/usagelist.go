package split

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/snapshots"

	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/snapshot/split/fence"
)

// SnapshotUsage is the usage of a snapshot, as far as that is known.
type SnapshotUsage struct {
	// Namespace and Name are containerd's: the name of a container's snapshot is
	// the container's ID.
	Namespace string `json:"namespace,omitempty"`
	Name      string `json:"name"`
	// Kind is layer, extraction, writable or view, Root its root, and Folder the
	// whole folder that is counted.
	Kind   string     `json:"kind"`
	Root   fence.Role `json:"root"`
	Folder string     `json:"folder"`
	// Figure is nil while unknown; Problem then says why, or why there is no newer
	// one.
	Figure  *SnapshotFigure `json:"figure,omitempty"`
	Problem string          `json:"problem,omitempty"`
}

// SnapshotFigure is a measured usage.
type SnapshotFigure struct {
	Bytes  int64 `json:"bytes"`
	Inodes int64 `json:"inodes"`
	// Started and Finished are the times of the measurement. Started is zero for a
	// layer.
	Started  time.Time `json:"started,omitzero"`
	Finished time.Time `json:"finished"`
	// StillAt is the time up to which nothing has changed on the filesystem since
	// Started, zero if something has, or if that is unknown.
	StillAt time.Time `json:"stillAt,omitzero"`
	// How is "walk", for a walk over all files, or "quota", for the kernel's own
	// count.
	How string `json:"how"`
}

// Usages returns the usage of every snapshot, ordered by name. It measures nothing.
func (s *Snapshotter) Usages(ctx context.Context) ([]SnapshotUsage, error) {
	out := []SnapshotUsage{}
	err := s.db.eachSnapshot(ctx, func(id string, info snapshots.Info, rec record) error {
		if info.Kind != snapshots.KindCommitted {
			out = append(out, s.usageOfChanging(s.holdingOf(id, info, rec)))
			return nil
		}
		u := SnapshotUsage{Root: rec.Root, Folder: s.folder(rec.Root, id), Kind: "layer"}
		u.Namespace, u.Name = splitKey(info.Name)
		if rec.Figure != nil {
			u.Figure = rec.Figure.shown()
		} else if f, ok := s.meter.last(subject{id: id, root: rec.Root, committed: true}); ok {
			u.Figure = f.shown()
		}
		out = append(out, u)
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("usage of all snapshots: %w", err)
	}
	return byName(out), nil
}

// ChangingUsages is [Snapshotter.Usages] without the layers, which may be thousands and never
// change. It does not read the database: a snapshot appears and goes a second or so late.
func (s *Snapshotter) ChangingUsages() []SnapshotUsage {
	out := []SnapshotUsage{}
	for _, h := range s.holder.holdings() {
		out = append(out, s.usageOfChanging(h))
	}
	return byName(out)
}

func (s *Snapshotter) usageOfChanging(h holding) SnapshotUsage {
	u := SnapshotUsage{Root: h.subject.root, Folder: h.path, Kind: string(h.kind)}
	u.Namespace, u.Name = splitKey(h.key)
	if f, ok := s.lastFigure(h.subject); ok {
		u.Figure = f.shown()
	}
	if p, _, ok := s.holder.part(h.subject); ok {
		u.Problem = p.Problem
		if u.Figure != nil && p.Figure != nil && u.Figure.Finished.Equal(p.Figure.Finished) && p.Unmoved.After(p.Figure.Finished) {
			u.Figure.StillAt = p.Unmoved
		}
	}
	return u
}

func byName(list []SnapshotUsage) []SnapshotUsage {
	slices.SortFunc(list, func(a, b SnapshotUsage) int {
		return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name), strings.Compare(a.Folder, b.Folder))
	})
	return list
}

func (f figure) shown() *SnapshotFigure {
	return &SnapshotFigure{Bytes: f.Bytes, Inodes: f.Inodes, Started: f.started, Finished: f.At, How: cmp.Or(f.how, index.Walked)}
}
