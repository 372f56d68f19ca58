package daemon

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/internal/balance"
	"github.com/cleave-cri/cleave/internal/clamp"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/logspeed"
	"github.com/cleave-cri/cleave/internal/podusage/meter"
	"github.com/cleave-cri/cleave/internal/prune"
	imagestore "github.com/cleave-cri/cleave/internal/store"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/wait"
)

const (
	// shortEvery is how often it is checked whether a filesystem is short, searchEvery how often
	// the largest folders are looked for.
	shortEvery, searchEvery = time.Second, 10 * time.Second
	// rankedHolders is how many holders of a filesystem are listed.
	rankedHolders = 10
	// lookWait is how long an answer waits for pods, and for folders that are being looked for.
	lookWait = 300 * time.Millisecond
	// searchWait is how long a person waits for a search of the running cleave.
	searchWait = 3 * time.Second
)

// status is the status of a node state, with who uses the filesystems and who would be evicted. While one is short it
// waits a moment for the pods and for the largest folders.
func (in *inspector) status(ctx context.Context, state *node.State) view.Status {
	s := in.known(state)
	if len(s.Short) == 0 {
		return s
	}
	if in.reclaim == nil {
		in.node.WantPods(ctx, lookWait)
	}
	if ended := in.lookIntoLargest(ctx, s.Short, s); ended != nil {
		wait.For(ctx, lookWait, ended)
	}
	return in.known(state)
}

// known is the status with what is known now.
func (in *inspector) known(state *node.State) view.Status {
	s := view.StatusOf(state)
	s.Reclaim = in.reclaim.status()
	in.withBalances(&s, state)
	s.Last, s.Logs = in.history.last.Load(), logspeed.BoundOf(in.logs.Speeds(), state.Kubelet.Settings)
	s.Unpullable = in.unpullable.unused(state.Workloads)
	s.WithForecasts(in.history.trend(), time.Now())
	if ranking, err := view.RankAsKubelet(state, in.node.Pods(), time.Now()); err == nil { // `cleave explain` shows the error
		s.Kubelet.Next = ranking.Next()
	}
	s = in.grouped(s, state)
	s.Holders = ranked(s)
	s.Prunable, s.PodSpecs = in.searches.prunable.Current(), view.PodSpecs(s.Holders, in.node.Pods())
	s.NearLimits = meter.NearLimits(state, in.node.Pods())
	described := s.Described()
	for i, h := range s.Holders {
		for at, short := range described {
			switch {
			case short.Device != h.Device:
			case len(largestPart(h, short.Inodes).Largest) > 0:
				s.Holders[i].Largest = printable(largestPart(h, short.Inodes).Largest)
			case h.Name != node.HolderImages:
				s.Holders[i].Largest, _ = in.searches.largest.of(h, short.Inodes)
			case short.Inodes || !s.Names(h.Name):
			case at >= len(s.Short):
				s.Holders[i].Largest = in.largestImages(in.images.recent(), h.Device, largestShown)
			default:
				s.Holders[i].Largest = in.largestImages(in.images.images(), h.Device, largestShown)
			}
		}
	}
	s.Groups = append(s.Groups, s.PullGroups()...)
	return s
}

// grouped adds the groups to a status that has all holders of a node state.
func (in *inspector) grouped(s view.Status, state *node.State) view.Status {
	s.Groups = s.PodGroups(state)
	described := s.Described()
	for _, h := range s.Holders {
		if h.Name != node.HolderNone || !slices.ContainsFunc(described, func(d view.Short) bool { return d.Device == h.Device }) {
			continue
		}
		by := s.Measure(h.Device)
		parts, searching := in.searches.largest.partsOf(h, by.Inodes)
		if searching && slices.ContainsFunc(by.Top(s.Owners()), func(top node.Holder) bool { return top.ID() == h.ID() }) {
			s.Searching = append(s.Searching, h.Device)
		}
		s.Groups = append(s.Groups, divided(h, parts)...)
	}
	return s
}

// searchDescribed has the writers and the largest folders found on all disks that the verdict describes.
func (in *inspector) searchDescribed(ctx context.Context, r view.SearchRequest) {
	ctx, cancel := context.WithTimeout(ctx, searchWait)
	defer cancel()
	for _, disk := range view.StatusOf(in.node.State()).Described() {
		in.observer.Investigate(disk.Device)
	}
	in.node.WantPods(ctx, lookWait)
	for {
		s := in.known(in.node.State())
		if s.Names(node.HolderImages) {
			wait.Wake(in.images.asked)
		}
		if ended := in.lookIntoLargest(ctx, s.Described(), s); ended == nil || !r.Wait || !wait.On(ctx, ended) {
			return
		}
	}
}

// toSearch are the holders whose folders the verdict names on a disk.
func toSearch(s view.Status, disk view.Short) []node.Holder {
	top := disk.Top(s.Owners())
	return slices.DeleteFunc(disk.Rank(s.Holders, len(s.Holders)), func(h node.Holder) bool {
		return !slices.ContainsFunc(top, func(named node.Holder) bool {
			return named.ID() == h.ID() || h.Name == node.HolderNone && s.GroupOf(named).Data != nil
		})
	})
}

// largestImages are the images with which most comes free on a filesystem.
func (in *inspector) largestImages(images []imagestore.Image, device string, most int) (out []node.KnownUsage) {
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

// watchShort looks for the largest folders on filesystems that are short, for writers of the host and for
// the kubelet's evictions, until ctx ends.
func (in *inspector) watchShort(ctx context.Context) {
	var next time.Time
	for was := 0; ; {
		state := in.node.State()
		short := view.Shortages(view.Filesystems(state), state.Kubelet.Thresholds)
		if len(short) > was {
			in.history.wake() // the peak may be over before the next sample
			next = time.Time{}
		}
		if was = len(short); was > 0 {
			in.node.WantPods(ctx, 0) // the watch outlasts the shortage, which ends before the pod has failed
		}
		if in.evicted.due(state.KubePods) {
			_, _ = in.evicted.ask(ctx, in.cfg.Reclaim.Kubeconfig, in.node.Settings()) //nolint:errcheck // it is due again
		}
		for _, e := range in.evicted.fresh() {
			in.history.note(e)
			if usage := in.lastUsage.of(e.UID).text; usage != "" {
				in.history.note(view.HeldEvent(e.At, e.Pod, e.UID, usage))
			}
		}
		in.nameHostWriters(state, time.Now())
		if len(short) > 0 {
			due := time.Now().After(next)
			if due {
				next = time.Now().Add(searchEvery)
			}
			in.lookAtShort(ctx, state, short, due)
		}
		if !state.AwaitNext(ctx, shortEvery) {
			return
		}
	}
}

// lookAtShort notes what pods have on short filesystems. With search it also has their writers and their
// largest folders searched for.
func (in *inspector) lookAtShort(ctx context.Context, state *node.State, short []view.Short, search bool) {
	status, running := view.StatusOf(state), map[string]bool{}
	for _, pod := range state.Pods {
		running[pod.UID] = len(pod.Running()) > 0
	}
	for _, s := range short {
		if in.rememberUsage(ctx, s, status.Holders, running); search {
			in.observer.Investigate(s.Device)
		}
	}
	if search {
		in.refreshBalances(ctx, state, balance.Background)
		in.lookIntoLargest(ctx, short, in.grouped(status, state))
	}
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

// lookIntoLargest begins to look for the largest folders of the first holder for which they are not
// known. The channel is closed when that has ended; it is nil if there is nothing to look for.
func (in *inspector) lookIntoLargest(ctx context.Context, short []view.Short, status view.Status) <-chan struct{} {
	for _, s := range short {
		for _, h := range toSearch(status, s) {
			if _, ok := in.searches.largest.of(h, s.Inodes); ok {
				continue
			}
			if ended := in.lookInto(context.WithoutCancel(ctx), h, s.Inodes); ended != nil {
				return ended
			}
		}
	}
	return nil
}
