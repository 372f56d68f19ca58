package inspect

import (
	"context"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment/sizing"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
)

// requests answers [api.RequestsPath].
func (in *Inspector) requests(ctx context.Context) (any, error) {
	in.node.WantPods(ctx, explainWait)
	store, err := in.Peaks.Current(ctx)
	if err != nil {
		return nil, err
	}
	out, usage := view.Requests{}, store.Usage()
	for _, w := range store.List() {
		out = append(out, view.Request{Workload: w, Suggestion: w.Suggest(), Growing: usage[w.Name].Growing})
	}
	return out, nil
}

// peakUsage answers [api.PeaksPath]. It starts no watch of pods: all nodes are asked at once, by a client that has the specs.
func (in *Inspector) peakUsage(ctx context.Context) (any, error) {
	store, err := in.Peaks.Current(ctx)
	if err != nil {
		return nil, err
	}
	out := sizing.NodeUsage{Workloads: store.Usage(), RoomBytes: in.roomForPods(ctx, in.node.State())}
	if k := in.node.Settings(); k != nil {
		out.LogBytes = sizing.LogBytes(k.ContainerLogMaxSize.Value, k.ContainerLogMaxFiles.Value)
	}
	return out, nil
}

// unusedImagesWithin is how long the answer about peaks waits for containerd.
const unusedImagesWithin = 2 * time.Second

// roomForPods is [sizing.NodeUsage.RoomBytes].
func (in *Inspector) roomForPods(ctx context.Context, state *node.State) *int64 {
	disks, holders := state.Disks(), state.Holders()
	i := slices.IndexFunc(disks, func(d node.Disk) bool {
		return slices.Contains(d.Roles, fsstats.NodeFS) && slices.Contains(d.Roles, fsstats.ContainerFS)
	})
	if i < 0 || disks[i].Stuck || disks[i].Unmeasured > 0 || len(holders) == 0 {
		return nil
	}
	device := disks[i].Device.String()
	space := in.lines(state).Get(device, false)
	room := clamp.Int64(space.Available) - clamp.Int64(space.Line)
	var images int64
	for _, h := range holders {
		switch {
		case h.Device != device:
		case h.UID != "":
			room += clamp.Int64(h.Bytes)
		case h.Name == node.HolderImages:
			images += clamp.Int64(h.Bytes)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, unusedImagesWithin)
	defer cancel()
	if unused, isKnown := in.images.UnusedBytes(ctx, device); isKnown {
		images = min(images, unused)
	}
	room += images
	return &room
}
