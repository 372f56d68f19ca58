package agent

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/agent/crio"
	"github.com/cleave-cri/cleave/agent/evict"
	"github.com/cleave-cri/cleave/agent/observe"
	imagestore "github.com/cleave-cri/cleave/agent/store"
	"github.com/cleave-cri/cleave/agent/view"
	"github.com/cleave-cri/cleave/agent/wait"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/fsstats"
)

const (
	// shortEvery is how often it is checked whether a filesystem is short, searchEvery how often
	// the largest folders and the kubelet are looked for. In the first minute a missing kubelet is
	// looked for at each check.
	shortEvery, searchEvery = time.Second, 10 * time.Second
	// rankedHolders is how many holders of a filesystem are listed.
	rankedHolders = 10
	// lookWait is how long an answer waits for pods, and for folders that are being looked for.
	lookWait = 300 * time.Millisecond
)

// addVerdict adds which filesystems are short and who uses them.
func (a *agent) addVerdict(ctx context.Context, s *view.Status, p *observe.NodeState) {
	s.Kubelet = kubeletStatus(a.kubeletSettings(), p.Layout)
	s.Short = view.Shortages(s.Filesystems, s.Kubelet.Thresholds)
	s.Last = a.history.last.Load()
	if len(s.Short) > 0 {
		a.wantPods(ctx, lookWait)
	}
	if ranking, err := a.kubeletRanking(); err == nil { // `cleave explain` shows the error
		s.Kubelet.Next = ranking.Next()
	}
	if s.Holders = a.ranked(s.Short, s.Filesystems); len(s.Short) == 0 {
		return
	}
	if ended := a.lookIntoLargest(ctx, s.Short, s.Holders); ended != nil {
		wait.For(ctx, lookWait, ended)
	}
	for i, h := range s.Holders {
		for _, short := range s.Short {
			switch {
			case short.Device != h.Device:
			case h.Name != observe.HolderImages:
				s.Holders[i].Largest, _ = a.largest.of(h, short.Inodes)
			case !short.Inodes && slices.ContainsFunc(short.Top(s.Holders), func(top observe.Holder) bool { return top.Name == h.Name }):
				s.Holders[i].Largest = largestImages(a.images.images(), h.Device, largestShown)
			}
		}
	}
}

// verdict is an [evict.Verdict].
func (a *agent) verdict(role fsstats.Role, inodes bool, available uint64) (short, who string) {
	p := a.observer.State()
	s := view.Status{Filesystems: view.Filesystems(p), Kubelet: kubeletStatus(a.kubeletSettings(), p.Layout), Holders: a.observer.Holders()}
	return s.Describe(role, inodes, available)
}

// largestImages are the images with which most comes free on a filesystem.
func largestImages(images []imagestore.Image, device string, most int) (out []observe.KnownUsage) {
	for _, image := range images {
		for _, t := range image.Exclusive.Filesystems {
			if t.Filesystem != device || t.Bytes <= 0 || len(image.Names) == 0 {
				continue
			}
			name := image.Names[0]
			if len(image.Users) == 0 {
				name += " (unused)"
			}
			out = append(out, observe.KnownUsage{Path: name, Bytes: positive(t.Bytes)})
		}
	}
	slices.SortStableFunc(out, func(a, b observe.KnownUsage) int { return cmp.Compare(b.Bytes, a.Bytes) })
	return out[:min(len(out), most)]
}

// kubeletStatus is a kubelet with its thresholds for a layout. Without one they are a kubelet's
// defaults.
func kubeletStatus(settings *kubelet.Settings, layout fsstats.Layout) *view.KubeletStatus {
	if settings == nil {
		return &view.KubeletStatus{Thresholds: view.DefaultThresholds()}
	}
	s := &view.KubeletStatus{PID: settings.PID, SeesContainerFS: settings.SeesContainerFS()}
	thresholds, err := evict.KubeletThresholds(*settings, layout)
	if err != nil {
		s.Thresholds = view.DefaultThresholds() // `cleave doctor` says what is wrong with its settings
	}
	for _, t := range thresholds {
		if !t.Inert {
			s.Thresholds = append(s.Thresholds, t.String())
		}
	}
	return s
}

// watchShort looks for the kubelet, and for the largest folders on filesystems that are short,
// until ctx ends.
func (a *agent) watchShort(ctx context.Context) {
	early := time.Now().Add(time.Minute)
	var next time.Time
	for was := 0; ; {
		p := a.observer.State()
		filesystems := view.Filesystems(p)
		short := view.Shortages(filesystems, kubeletStatus(a.kubeletSettings(), p.Layout).Thresholds)
		if len(short) > was {
			a.history.wake() // the peak may be over before the next sample
			next = time.Time{}
		}
		if was = len(short); was > 0 {
			a.wantPods(ctx, 0) // the watch outlasts the shortage, which ends before the pod has failed
		}
		if a.evicted.due(a.kubePods()) {
			_, _ = a.evicted.ask(ctx, a.cfg.Reclaim.Kubeconfig, a.kubeletSettings()) //nolint:errcheck // it is due again
		}
		for _, e := range a.evicted.fresh() {
			a.history.note(e)
		}
		due := time.Now().After(next)
		if a.evictor == nil && (due || a.kubelet.Load() == nil && time.Now().Before(early)) {
			_ = a.kubelet.Find(ctx, []string{a.cfg.Listen.Endpoint.Path(), crio.Endpoint}, a.cfg.Runtime.Endpoint.Path()) //nolint:errcheck // the status says that there is none
		}
		if due {
			next = time.Now().Add(searchEvery)
			if len(short) > 0 {
				a.lookIntoLargest(ctx, short, a.ranked(short, filesystems))
			}
		}
		if !wait.For(ctx, wait.Beat(shortEvery), nil) {
			return
		}
	}
}

// ranked are the holders with most space on each filesystem, and with most of what is short.
func (a *agent) ranked(short []view.Short, filesystems []view.FilesystemStatus) (out []observe.Holder) {
	all, there := a.observer.Holders(), map[observe.HolderID]bool{}
	for _, f := range filesystems {
		short = append(short[:len(short):len(short)], view.Short{Device: f.Device.String()})
	}
	for _, s := range short {
		for _, h := range s.Rank(all, rankedHolders) {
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
func (a *agent) lookIntoLargest(ctx context.Context, short []view.Short, holders []observe.Holder) <-chan struct{} {
	for _, s := range short {
		for _, h := range s.Top(holders) {
			if _, ok := a.largest.of(h, s.Inodes); ok {
				continue
			}
			if ended := a.lookInto(context.WithoutCancel(ctx), h, s.Inodes); ended != nil {
				return ended
			}
		}
	}
	return nil
}
