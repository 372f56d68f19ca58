package inspect

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/fix"
	"github.com/cleave-cri/cleave/internal/assessment/podusage/meter"
	"github.com/cleave-cri/cleave/internal/garbage/prune"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/logspeed"
	"github.com/cleave-cri/cleave/internal/node/ranking"
	imagestore "github.com/cleave-cri/cleave/internal/node/store"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/largest"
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
	if ended := in.lookIntoLargest(ctx, s.Shortages(), s); ended != nil {
		wait.For(ctx, lookWait, ended)
	}
	return in.statusOf(state)
}

// beside are the facts that this process has beside its node states.
func (in *Inspector) beside() view.Beside {
	return view.Beside{Decisions: cmp.Or(in.Reclaim, in.Passive).Decisions(), ImagesUnwatched: in.imagesUnwatched(), Pressure: in.pressure.current(), Failures: in.failures(), Health: in.lastHealth()}
}

// assess is the part of a status that needs nothing but those and a node state.
func (in *Inspector) assess(state *node.State) view.Status {
	return view.StatusOf(state, in.beside(), time.Now())
}

// lines assesses a node state without its owners and its past, which is cheap.
func (in *Inspector) lines(state *node.State) assessment.Disks {
	facts := view.Beside{ImagesUnwatched: in.imagesUnwatched()}.Facts(state, nil, time.Now())
	facts.History = nil
	return assessment.Of(facts)
}

// statusOf is the status with what is known now.
func (in *Inspector) statusOf(state *node.State) view.Status {
	s := in.assess(state)
	s.Reclaim = in.reclaimStatus(in.Reclaim.Status())
	in.withBalances(&s, state)
	s.Last, s.Logs = view.Later(in.history.last.Load(), in.history.episode.Load()), logspeed.BoundOf(in.logs.Speeds(), state.Kubelet.Settings)
	if names := in.Unpullable.Unused(state.Workloads); names != nil {
		s.Unpullable = &view.Unpullable{Images: names}
		if in.Pins != nil {
			s.Unpullable.Protected, s.Unpullable.Filling = in.Pins.Protected()
		}
	}
	if ranking, err := in.rankAsKubelet(state); err == nil { // `cleave explain` shows the error
		s.Kubelet.Next = ranking.Next()
	}
	s = in.grouped(s, state)
	s.Holders = ranked(s)
	s.Prunable, s.PodSpecs = in.prunable.Current(), fix.PodSpecs(s.Holders, in.node.Pods())
	s.RepeatedImages = in.repeatedImages()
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
				s.Holders[i].Largest = in.largestImages(in.images.Recent(), h.Device, largest.Shown, takes)
			default:
				s.Holders[i].Largest = in.largestImages(in.images.Images(), h.Device, largest.Shown, takes)
			}
		}
	}
	s.Groups = append(s.Groups, s.PullGroups()...)
	s.Surroundings, s.HostPaths = in.around.current(), in.hostPaths(s, state.Host)
	return s
}

// grouped adds the groups to a status that has all holders of a node state.
func (in *Inspector) grouped(s view.Status, state *node.State) view.Status {
	s.Groups = s.PodGroups(state)
	described := s.Described()
	for _, h := range s.Holders {
		if h.Name != node.HolderNone || !slices.ContainsFunc(described, func(d view.Disk) bool { return d.Device == h.Device }) {
			continue
		}
		by := s.Measure(h.Device)
		parts, searching := in.largest.PartsOf(h, by.Inodes)
		if searching && isNamed(s, s.Named(by), h) {
			s.Searching = append(s.Searching, h.Device)
		}
		s.Groups = append(s.Groups, parts...)
	}
	return s
}

// ranked are the holders that a status lists: those with most space on each filesystem and with most of what is short, the
// causes, and the largest pod of each group.
func ranked(status view.Status) (out []node.Holder) {
	disks, there := status.Described(), map[node.HolderID]bool{}
	for _, f := range status.Filesystems {
		disks = append(disks, view.Disk{Disk: status.Assessment.Get(f.Device.String(), false)})
	}
	for _, d := range disks {
		named, represented := status.Named(d), map[int]bool{-1: true} // by the index of the group
		for i, h := range ranking.Holders(d.Disk, status.Holders) {
			group := slices.IndexFunc(status.Groups, func(g ranking.Group) bool { return g.Device == h.Device && slices.Contains(g.Pods, h.UID) })
			cause := slices.ContainsFunc(d.Causes, func(c assessment.Cause) bool { return c.Owner == h.OwnerID() })
			if !there[h.ID()] && (i < rankedHolders || cause || !represented[group] || isNamed(status, named, h)) {
				there[h.ID()], out = true, append(out, h)
			}
			represented[group] = true
		}
	}
	return out
}

// takes counts a layer for each image that has it, and frees for none. Only the latter add up to parts of a whole.
func takes(i imagestore.Image) imagestore.Sum { return i.Nominal }
func frees(i imagestore.Image) imagestore.Sum { return i.Exclusive }

// largestImages are the images with the largest size on a filesystem.
func (in *Inspector) largestImages(images []imagestore.Image, device string, most int, size func(imagestore.Image) imagestore.Sum) (out []node.KnownUsage) {
	withoutUsers := map[string][]string{}
	for _, image := range images {
		for _, t := range size(image).Filesystems {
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
