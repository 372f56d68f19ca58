package inspect

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/internal/clamp"
	"github.com/cleave-cri/cleave/internal/garbage/prune"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/logspeed"
	"github.com/cleave-cri/cleave/internal/podusage/meter"
	imagestore "github.com/cleave-cri/cleave/internal/store"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/largest"
	"github.com/cleave-cri/cleave/internal/wait"
)

// status is the status of a node state, with who uses the filesystems and who would be evicted. While one is short it
// waits a moment for the pods and for the largest folders.
func (in *Inspector) status(ctx context.Context, state *node.State) view.Status {
	s := in.statusOf(state)
	if len(s.Short) == 0 {
		return s
	}
	if in.Reclaim == nil {
		in.node.WantPods(ctx, lookWait)
	}
	if ended := in.lookIntoLargest(ctx, s.Short, s); ended != nil {
		wait.For(ctx, lookWait, ended)
	}
	return in.statusOf(state)
}

// statusOf is the status with what is known now.
func (in *Inspector) statusOf(state *node.State) view.Status {
	s := view.StatusOf(state)
	s.Reclaim, s.Kubelet.ImagesUnwatched = in.Reclaim.Status(), in.imagesUnwatched()
	in.withBalances(&s, state)
	s.Last, s.Logs = in.history.last.Load(), logspeed.BoundOf(in.logs.Speeds(), state.Kubelet.Settings)
	if names := in.Unpullable.Unused(state.Workloads); names != nil {
		s.Unpullable = &view.Unpullable{Images: names}
		if in.Pins != nil {
			s.Unpullable.Protected, s.Unpullable.Filling = in.Pins.Protected()
		}
	}
	s.WithForecasts(in.history.trend(), time.Now())
	if ranking, err := in.rankAsKubelet(state); err == nil { // `cleave explain` shows the error
		s.Kubelet.Next = ranking.Next()
	}
	s = in.grouped(s, state)
	s.Holders = ranked(s)
	s.Prunable, s.PodSpecs = in.prunable.Current(), view.PodSpecs(s.Holders, in.node.Pods())
	s.NearLimits = meter.NearLimits(state, in.node.Pods())
	described := s.Described()
	for i, h := range s.Holders {
		for at, short := range described {
			switch {
			case short.Device != h.Device:
			case len(largest.Written(h, short.Inodes)) > 0:
				s.Holders[i].Largest = largest.Written(h, short.Inodes)
			case h.Name != node.HolderImages:
				s.Holders[i].Largest, _ = in.largest.Of(h, short.Inodes)
			case short.Inodes || !s.Names(h.Name):
			case at >= len(s.Short):
				s.Holders[i].Largest = in.largestImages(in.images.Recent(), h.Device, largest.Shown)
			default:
				s.Holders[i].Largest = in.largestImages(in.images.Images(), h.Device, largest.Shown)
			}
		}
	}
	s.Groups = append(s.Groups, s.PullGroups()...)
	return s
}

// grouped adds the groups to a status that has all holders of a node state.
func (in *Inspector) grouped(s view.Status, state *node.State) view.Status {
	s.Groups = s.PodGroups(state)
	described := s.Described()
	for _, h := range s.Holders {
		if h.Name != node.HolderNone || !slices.ContainsFunc(described, func(d view.Short) bool { return d.Device == h.Device }) {
			continue
		}
		by := s.Measure(h.Device)
		parts, searching := in.largest.PartsOf(h, by.Inodes)
		if searching && slices.ContainsFunc(by.Top(s.Owners()), func(top node.Holder) bool { return top.ID() == h.ID() }) {
			s.Searching = append(s.Searching, h.Device)
		}
		s.Groups = append(s.Groups, parts...)
	}
	return s
}

// ranked are the holders with most space on each filesystem, and with most of what is short. Pods of a group
// displace no other.
func ranked(status view.Status) (out []node.Holder) {
	all, short, there := status.Holders, status.Described(), map[node.HolderID]bool{}
	for _, f := range status.Filesystems {
		short = append(short[:len(short):len(short)], view.Short{Device: f.Device.String()})
	}
	for _, s := range short {
		for _, h := range append(s.Rank(all, rankedHolders), toSearch(status, s)...) {
			if !there[h.ID()] {
				there[h.ID()] = true
				out = append(out, h)
			}
		}
	}
	return out
}

// largestImages are the images with which most comes free on a filesystem.
func (in *Inspector) largestImages(images []imagestore.Image, device string, most int) (out []node.KnownUsage) {
	withoutUsers := map[string][]string{}
	for _, image := range images {
		for _, t := range image.Exclusive.Filesystems {
			if t.Filesystem != device || t.Bytes <= 0 || len(image.Names) == 0 {
				continue
			}
			if len(image.Users) == 0 {
				withoutUsers[image.Names[0]] = image.Names
			}
			out = append(out, node.KnownUsage{Path: image.Names[0], Bytes: clamp.Uint64(t.Bytes)})
		}
	}
	slices.SortStableFunc(out, func(a, b node.KnownUsage) int { return cmp.Compare(b.Bytes, a.Bytes) })
	out = out[:min(len(out), most)]
	demand := prune.Demand{Node: in.node}
	for i, k := range out {
		if names, ok := withoutUsers[k.Path]; ok && demand.Wanted(names) == nil {
			out[i].Path += " (unused)"
		}
	}
	return out
}
