package daemon

import (
	"maps"
	"slices"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/evict/settle"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/proxy"
	"github.com/cleave-cri/cleave/snapshot"
)

// openSettler delays the answers of calls that remove containers until their space has come free.
func (a *agent) openSettler(c *proxy.Config) {
	store := snapshot.NewStore(a.upstream, a.cfg.Runtime.Namespace)
	settler := settle.New(store.Collect, func() bool {
		p := a.observer.State()
		return evictionNear(view.Filesystems(p), p.Kubelet.Thresholds)
	}, a.log.Named("settle"))
	maps.Copy(c.Holds, settler.Holds())
	a.loops = append(a.loops, settler.Run)
}

// An eviction may be near when less than nearShare of a filesystem's space or inodes is available
// above the kubelet's threshold, or less than lowShare in all: its threshold may be unknown.
const (
	nearShare = 0.2
	lowShare  = 0.3
)

// evictionNear says whether a filesystem that containers write to is near a threshold, or below it.
func evictionNear(filesystems []view.FilesystemStatus, thresholds view.Thresholds) bool {
	return slices.ContainsFunc(filesystems, func(f view.FilesystemStatus) bool {
		written := slices.Contains(f.Roles, fsstats.ContainerFS) || slices.Contains(f.Roles, fsstats.NodeFS)
		f.Lines = node.Lines{}
		return written && (view.Headroom(f, thresholds) < nearShare || view.Headroom(f, nil) < lowShare)
	})
}
